package trust

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
)

// RejectedError reports that a server proved who it is, and then refused the client's certificate, or its lack of one.
type RejectedError struct{ alert error }

func (e *RejectedError) Error() string { return e.alert.Error() }

// GRPCStatus lets the error reach the caller of an RPC. Of other failures to connect, gRPC keeps only the text.
func (e *RejectedError) GRPCStatus() *status.Status { return status.New(codes.Unavailable, e.Error()) }

// CredentialsWithRejections is Credentials for a client whose calls should fail with a *RejectedError where that applies.
func CredentialsWithRejections(config *tls.Config, path string, log *zap.Logger) credentials.TransportCredentials {
	return rejectionCredentials{newClientCredentials(config, NewFiles(log).authorities(path))}
}

type rejectionCredentials struct{ clientCredentials }

func (c rejectionCredentials) Clone() credentials.TransportCredentials { return c }

func (c rejectionCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	var verified atomic.Bool // the handshake has its own goroutine, which may outlive ctx
	config := c.currentConfig()
	config.VerifyConnection = func(state tls.ConnectionState) (err error) {
		if verify := c.config.VerifyConnection; verify != nil {
			err = verify(state)
		}
		verified.Store(err == nil)
		return err
	}
	conn, info, err := credentials.NewTLS(config).ClientHandshake(ctx, authority, raw)
	switch {
	case err == nil:
		return &unconfirmedConn{Conn: conn, firstRead: make(chan struct{})}, info, nil
	case verified.Load() && isAlert(err): // TLS 1.2
		return nil, nil, &RejectedError{err}
	}
	return nil, nil, err
}

// isAlert recognizes an alert from the other side. crypto/tls does not export its type.
func isAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}

// unconfirmedConn has completed the client's handshake. In TLS 1.3, a rejection follows in place of the first data.
type unconfirmedConn struct {
	net.Conn
	once      sync.Once
	firstRead chan struct{} // closed once rejection is final
	rejection error
}

func (c *unconfirmedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.once.Do(func() {
		if n == 0 && isAlert(err) {
			c.rejection = &RejectedError{err}
			err = c.rejection
		}
		close(c.firstRead)
	})
	return n, err
}

// alertWait only prevents a hang: gRPC is reading already, and a read of a broken connection returns at once.
const alertWait = time.Second

// Write may fail before the alert has been read, because the server closes the connection after it.
func (c *unconfirmedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err == nil {
		return n, nil
	}
	select {
	case <-c.firstRead:
		if c.rejection != nil {
			return n, c.rejection
		}
	case <-time.After(alertWait):
	}
	return n, err
}
