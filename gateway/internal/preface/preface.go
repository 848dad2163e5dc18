// Package preface tells gRPC libraries from general HTTP/2 clients by the settings with which they open a connection.
//
// The first request cannot tell: a proxy sends both kinds of request on one connection, and grpc-go sends none until a
// server has responded.
package preface

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"

	"golang.org/x/net/http2"
)

const (
	// frameBytesMax is HTTP/2's limit until a server raises it (RFC 9113, section 4.2).
	frameBytesMax = 16 << 10
	// largeHeaderBytes lies between the 8 to 16 KiB of headers that gRPC libraries accept and net/http's 10 MiB.
	largeHeaderBytes = 1 << 20
)

var errNotHTTP2 = errors.New("the client negotiated HTTP/2, but did not send its preface")

// Conn is a TLS connection that returns its preface again.
type Conn struct {
	net.Conn
	// General reports that the client may send other requests than gRPC's.
	General bool
	unread  []byte
}

// Read reads a client's preface, which includes its settings. Clients send it without waiting for the server.
func Read(conn *tls.Conn) (*Conn, error) {
	var read bytes.Buffer
	settings, err := readSettings(io.TeeReader(conn, &read))
	if err != nil {
		return nil, err
	}
	return &Conn{Conn: conn, General: isGeneral(settings), unread: read.Bytes()}, nil
}

func readSettings(r io.Reader) (*http2.SettingsFrame, error) {
	magic := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(r, magic); err != nil {
		return nil, err
	}
	if string(magic) != http2.ClientPreface {
		return nil, errNotHTTP2
	}
	framer := http2.NewFramer(nil, r)
	framer.SetMaxReadFrameSize(frameBytesMax)
	frame, err := framer.ReadFrame()
	if err != nil {
		return nil, err
	}
	settings, ok := frame.(*http2.SettingsFrame)
	if !ok {
		return nil, errNotHTTP2
	}
	return settings, nil
}

func isGeneral(settings *http2.SettingsFrame) bool {
	// HAProxy, Envoy and curl state how many streams the server may open. gRPC libraries state zero or nothing.
	if streams, stated := settings.Value(http2.SettingMaxConcurrentStreams); stated {
		return streams > 0
	}
	// Go's HTTP client, and so the proxies that are written in Go. grpc-go never mentions push.
	_, mentionsPush := settings.Value(http2.SettingEnablePush)
	headerBytes, _ := settings.Value(http2.SettingMaxHeaderListSize)
	return mentionsPush && headerBytes >= largeHeaderBytes
}

func (c *Conn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// TLS returns the TLS connection that conn is, or that it wraps as a Conn.
func TLS(conn net.Conn) (*tls.Conn, bool) {
	if c, ok := conn.(*Conn); ok {
		conn = c.Conn
	}
	secure, ok := conn.(*tls.Conn)
	return secure, ok
}

type stateKey struct{}

// Configure lets a server, which must have a Handler and a ConnContext, serve a Conn. net/http takes anything but
// a *tls.Conn for unencrypted, so this enables unencrypted HTTP/2, and gives the requests their TLS state back.
func Configure(s *http.Server) {
	s.Protocols = new(http.Protocols)
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	handler, connContext := s.Handler, s.ConnContext
	s.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		if secure, ok := TLS(conn); ok {
			ctx = context.WithValue(ctx, stateKey{}, new(secure.ConnectionState()))
		}
		return connContext(ctx, conn)
	}
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil {
			r.TLS, _ = r.Context().Value(stateKey{}).(*tls.ConnectionState)
		}
		handler.ServeHTTP(w, r)
	})
}
