package limits

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"braid/cmd/tests/proc"
)

// Speeds of a slow link, in bytes per second.
const (
	tenMbit  = 10_000_000 / 8
	trickle  = 100_000
	vanished = 1 // it goes silent once linkBurst has passed, without closing
)

const linkBurst = 64 << 10

// slowLink is a connection with a limited speed in each direction.
type slowLink struct {
	net.Conn
	ctx           context.Context
	speed         int
	read, written int
}

func (l *slowLink) pause(total *int, n int) {
	if *total += n; *total > linkBurst {
		_ = proc.Wait(l.ctx, time.Duration(n)*time.Second/time.Duration(l.speed)) // the connection closes with ctx
	}
}

func (l *slowLink) Read(p []byte) (int, error) {
	n, err := l.Conn.Read(p[:min(len(p), linkBurst)])
	l.pause(&l.read, n)
	return n, err
}

func (l *slowLink) Write(p []byte) (int, error) {
	l.pause(&l.written, len(p))
	return l.Conn.Write(p)
}

type protocol int

const (
	plainGRPC protocol = iota
	plainHTTP1
	secureHTTP2 // offers HTTP/1.1 too, so net/http serves it
)

// slowClients is a group of equal clients, each with one connection, that repeat a call whenever it ends.
type slowClients struct {
	conns, streams int
	speed          int
	protocol       protocol
	path           string
	body           func(client int) []byte
	open           bool // the request has no end
	unread         bool // the response is never read, though the connection is
	raw            bool // body is all that is ever sent on the connection
}

// slowRun is the state of running slowClients.
type slowRun struct {
	slowClients
	ctx             context.Context
	plain, secure   string
	wg              sync.WaitGroup
	dialed, fetched atomic.Int64 // connections, and responses of a mebibyte or more that arrived whole
}

func (r *slowRun) dial(_ context.Context, network, addr string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(r.ctx, network, addr)
	if err != nil {
		return nil, err
	}
	// The kernel's own buffer would grow to megabytes.
	if err := conn.(*net.TCPConn).SetReadBuffer(linkBurst); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	r.dialed.Add(1)
	context.AfterFunc(r.ctx, func() { _ = conn.Close() })
	return &slowLink{Conn: conn, ctx: r.ctx, speed: r.speed}, nil
}

func (r *slowRun) start() {
	for i := range r.conns {
		body, url := r.body(i), "http://"+r.plain
		transport := &http.Transport{DialContext: r.dial, MaxConnsPerHost: 1, Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: linkBurst}}
		transport.Protocols.SetUnencryptedHTTP2(r.protocol == plainGRPC)
		transport.Protocols.SetHTTP1(r.protocol != plainGRPC)
		if r.protocol == secureHTTP2 {
			transport.Protocols.SetHTTP2(true)
			url, transport.TLSClientConfig = "https://"+r.secure, &tls.Config{InsecureSkipVerify: true} // the node made its own certificate
		}
		for range max(r.streams, 1) {
			r.wg.Go(func() {
				for ; r.ctx.Err() == nil; _ = proc.Wait(r.ctx, 200*time.Millisecond) {
					// A slow client may be refused or disconnected.
					if r.raw {
						_ = r.sendRaw(body)
					} else {
						_ = r.call(transport, url, body)
					}
				}
			})
		}
	}
}

func (r *slowRun) sendRaw(data []byte) error {
	addr := r.plain
	if r.protocol == secureHTTP2 {
		addr = r.secure
	}
	conn, err := r.dial(r.ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err = conn.Write(data); err == nil {
		_, err = io.Copy(io.Discard, conn)
	}
	return err
}

func (r *slowRun) call(transport *http.Transport, url string, data []byte) error {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	var body io.Reader = bytes.NewReader(data)
	if r.open {
		rest, w := io.Pipe()
		context.AfterFunc(ctx, func() { _ = w.Close() })
		body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(body, rest), rest}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url+r.path, body)
	if err != nil {
		return err
	}
	if !strings.HasPrefix(r.path, "/v3/") {
		req.Header.Set("Content-Type", "application/grpc")
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if r.unread && resp.StatusCode == http.StatusOK && resp.Header.Get("Grpc-Status") == "" {
		<-ctx.Done()
	}
	n, err := io.Copy(io.Discard, resp.Body)
	if err == nil && n >= 1<<20 {
		r.fetched.Add(1)
	}
	return err
}

func grpcFrame(m proto.Message) []byte {
	data, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(data))), data...)
}
