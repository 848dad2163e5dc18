package endpoint

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

const probeTimeout = 2 * time.Second

// Dial returns a connection for Braid's own tools, which uses secure if the endpoint is secure. If the scheme is wrong for the
// server, the errors of its calls say so.
func (e Endpoint) Dial(secure credentials.TransportCredentials, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	creds := insecure.NewCredentials()
	if e.Secure() {
		creds = secure
	}
	options = append(slices.Concat(options, toolOptions), grpc.WithTransportCredentials(schemeCheck{creds, e.Secure()}))
	return grpc.NewClient(e.Target(), options...)
}

// Misconfigured reports whether a call failed because of the endpoint's scheme or the TLS settings, which another attempt
// would not change. gRPC passes on only the text of a connection's error.
func Misconfigured(err error) bool {
	symptoms := []string{"tls: ", "x509: ", "the server uses TLS", "the server does not speak gRPC"}
	return status.Code(err) == codes.Unavailable && slices.ContainsFunc(symptoms, func(s string) bool { return strings.Contains(err.Error(), s) })
}

type schemeCheck struct {
	credentials.TransportCredentials
	secure bool
}

func (c schemeCheck) Clone() credentials.TransportCredentials {
	return schemeCheck{c.TransportCredentials.Clone(), c.secure}
}

func (c schemeCheck) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := c.TransportCredentials.ClientHandshake(ctx, authority, raw)
	if _, plain := errors.AsType[tls.RecordHeaderError](err); plain {
		err = fmt.Errorf("%w (the server does not use TLS: use http://)", err)
	}
	if err != nil || c.secure {
		return conn, info, err
	}
	return &plainConn{Conn: conn, serverUsesTLS: sync.OnceValue(func() bool { return usesTLS(raw.RemoteAddr()) })}, info, nil
}

// plainConn finds out why a server hangs up before its first byte, which is all that a TLS server does to plain text.
// It also recognizes a server that speaks only HTTP/1.
type plainConn struct {
	net.Conn
	responded     atomic.Bool
	serverUsesTLS func() bool
}

func (c *plainConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	first := n > 0 && !c.responded.Swap(true)
	if first && bytes.HasPrefix(b[:n], []byte("HTTP/1")) {
		return 0, errors.New("the server does not speak gRPC: is it a client URL, with the right scheme?")
	}
	return n, c.explain(err)
}

func (c *plainConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	return n, c.explain(err)
}

func (c *plainConn) explain(err error) error {
	hungUp := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	if hungUp && !c.responded.Load() && c.serverUsesTLS() {
		return errors.New("the server uses TLS: use https://")
	}
	return err
}

// usesTLS reports whether a server presents a certificate. It trusts none, and so sends no data.
func usesTLS(server net.Addr) bool {
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: probeTimeout}, server.Network(), server.String(), &tls.Config{ServerName: "localhost", RootCAs: x509.NewCertPool()})
	if err == nil {
		_ = conn.Close() // nothing was written
	}
	_, presented := errors.AsType[*tls.CertificateVerificationError](err)
	return presented || err == nil
}
