package gateway

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"net"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"google.golang.org/protobuf/proto"
)

// bufferedConn reads what is in its buffer.
type bufferedConn struct {
	net.Conn
	buffer bytes.Buffer
}

func (c *bufferedConn) Read(p []byte) (int, error) { return c.buffer.Read(p) }

func TestTurnstilePacesRequestsButNotRenewals(t *testing.T) {
	message := func(f *http2.Framer, m proto.Message) error {
		data, err := proto.Marshal(m)
		prefix := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(data)))
		return errors.Join(err, f.WriteData(1, false, append(prefix, data...)))
	}
	renewals := func(f *http2.Framer, n int) (err error) {
		for range n {
			err = errors.Join(err, message(f, &pb.LeaseKeepAliveRequest{ID: -1})) // the longest id
		}
		return err
	}
	open := func(f *http2.Framer) error {
		return f.WriteHeaders(http2.HeadersFrameParam{StreamID: 3, BlockFragment: make([]byte, 8)})
	}
	for name, c := range map[string]struct {
		write func(*http2.Framer) error
		paced bool
	}{
		"a hundred renewals":        {func(f *http2.Framer) error { return renewals(f, 100) }, false},
		"a thousand renewals":       {func(f *http2.Framer) error { return renewals(f, 1000) }, true},
		"a renewal on a new stream": {func(f *http2.Framer) error { return errors.Join(open(f), renewals(f, 1)) }, false},
		"renewals and a slightly longer message": {func(f *http2.Framer) error {
			return errors.Join(renewals(f, 2), f.WriteData(3, false, make([]byte, 17)))
		}, true},
		"renewals and flow control": {func(f *http2.Framer) error {
			return errors.Join(f.WritePing(true, [8]byte{}), renewals(f, 2), f.WriteWindowUpdate(0, 1))
		}, false},
		"a new request after renewals": {func(f *http2.Framer) error { return errors.Join(renewals(f, 2), open(f)) }, true},
		"a request's body": {func(f *http2.Framer) error {
			return message(f, &pb.PutRequest{Key: []byte("key"), Value: make([]byte, 256)})
		}, true},
	} {
		var socket bufferedConn
		if err := c.write(http2.NewFramer(&socket.buffer, nil)); err != nil {
			t.Fatal(err)
		}
		conn := pacedConn{&socket, newTurnstile()}
		if _, err := conn.Read(make([]byte, socket.buffer.Len())); err != nil {
			t.Fatal(err)
		}
		if paced := conn.turnstile.taken > 0; paced != c.paced {
			t.Errorf("%s: paced is %t", name, paced)
		}
	}
}

func TestTurnstilePacesHandshakesButNotProbes(t *testing.T) {
	for name, c := range map[string]struct {
		protocols []string
		taken     int
	}{
		"gRPC":          {[]string{"h2"}, handshakeRequests},
		"HTTP":          {[]string{"h2", "http/1.1"}, 0},
		"only HTTP/1.1": {nil, 0},
	} {
		paced := &turnstile{procs: 1, round: roundMax}
		config := sniffingConfig(&tls.Config{}, paced)
		if _, err := config.GetConfigForClient(&tls.ClientHelloInfo{Conn: &helloConn{}, SupportedProtos: c.protocols}); err != nil {
			t.Fatal(err)
		}
		if paced.taken != c.taken {
			t.Errorf("%s: counted as %d requests, want %d", name, paced.taken, c.taken)
		}
	}
}
