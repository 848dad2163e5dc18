package gateway

import (
	"context"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"braid/gateway/internal/preface"
	"braid/internal/budget"
)

// traffic is the data of one call to or from its client. It tells a slow client from a stalled one.
type traffic struct {
	conn *clientConn // nil within the process
	// overHTTP means that net/http serves the call, which waits for the client only in Read and Write.
	overHTTP bool
	json     context.Context // of a JSON call, otherwise nil; it ends when the response is written
	written  chan struct{}   // signals that a large JSON message has been written
	upload   int64           // the size of the request that it is receiving

	charged   atomic.Bool // a transfer covers the JSON that is being written
	transfers atomic.Int32
	waiting   atomic.Int64 // since when, as an offset from clockOrigin; 0 if not
}

var clockOrigin = time.Now()

func (tr *traffic) beginWait() { tr.waiting.Store(int64(time.Since(clockOrigin))) }
func (tr *traffic) endWait()   { tr.waiting.Store(0) }

// progress restarts the wait of a call on gRPC's own transport.
func (tr *traffic) progress() {
	if !tr.overHTTP {
		tr.beginWait()
	}
}

func (tr *traffic) stalledFor() time.Duration {
	if since := tr.waiting.Load(); since != 0 {
		return time.Since(clockOrigin) - time.Duration(since)
	}
	return 0
}

type (
	trafficKey struct{}
	connKey    struct{}
)

// trafficMetadata names the traffic of a JSON call on its way through the pipe.
const trafficMetadata = "braid-traffic"

// trafficOf returns the traffic of a gRPC call. A stream must ask only once.
func (s *Server) trafficOf(ctx context.Context) *traffic {
	if tr, ok := ctx.Value(trafficKey{}).(*traffic); ok {
		return tr
	}
	if conn := grpcConn(ctx); conn != nil {
		return &traffic{conn: conn}
	}
	// Ours is the last: a client's headers can add values before it.
	if ids := metadata.ValueFromIncomingContext(ctx, trafficMetadata); len(ids) > 0 {
		if tr, ok := s.jsonTraffic.Load(ids[len(ids)-1]); ok {
			return tr.(*traffic)
		}
	}
	return &traffic{}
}

// grpcConn returns the connection of a call on gRPC's own transport, or nil.
func grpcConn(ctx context.Context) *clientConn {
	if p, ok := peer.FromContext(ctx); ok {
		if addr, ok := p.LocalAddr.(connAddr); ok && addr.Network() != "pipe" {
			return addr.conn
		}
	}
	return nil
}

// clientOf returns a connection's part of a pool, or nil within the process.
func (ps *pools) clientOf(c *clientConn, pool *budget.Pool) *budget.Client {
	switch {
	case c == nil:
		return nil
	case pool == ps.responses:
		return &c.shares.responses
	case pool == ps.events:
		return &c.shares.events
	case pool == ps.streams:
		return &c.shares.streams
	}
	return &c.shares.uploads
}

// clientConn is a connection that can be evicted.
type clientConn struct {
	net.Conn
	transfers *transfers
	shares    struct{ responses, events, uploads, streams budget.Client }
	uploading atomic.Int64 // requests that wait to be read over net/http
	sent      atomic.Int64 // bytes
	closed    atomic.Bool
}

// connAddr leads from a call's peer information back to its connection.
type connAddr struct {
	net.Addr
	conn *clientConn
}

func (c *clientConn) LocalAddr() net.Addr { return connAddr{c.Conn.LocalAddr(), c} }

func (c *clientConn) Write(p []byte) (int, error) {
	c.sent.Add(int64(len(p)))
	return c.Conn.Write(p)
}

// Close ends the connection's transfers, whose buffers gRPC does not free.
func (c *clientConn) Close() error {
	c.closed.Store(true)
	for t := range c.transfers.each {
		if t.traffic.conn == c {
			t.end()
		}
	}
	return c.Conn.Close()
}

// evict closes the socket and reports whether it was open.
func (c *clientConn) evict() bool {
	socket := c.Conn
	if paced, ok := socket.(pacedConn); ok {
		socket = paced.Conn
	}
	if tc, ok := preface.TLS(socket); ok {
		socket = tc.NetConn() // a TLS close would wait for the client
	}
	return !c.closed.Swap(true) && socket.Close() == nil
}

func (s *Server) httpConnContext(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, &clientConn{Conn: c, transfers: &s.transfers})
}

func newHTTPTraffic(r *http.Request) *traffic {
	conn, _ := r.Context().Value(connKey{}).(*clientConn)
	return &traffic{conn: conn, overHTTP: true}
}

// serveGRPCOverHTTP serves a gRPC call that arrived at the HTTP server.
func (s *Server) serveGRPCOverHTTP(w http.ResponseWriter, r *http.Request) {
	tr := newHTTPTraffic(r)
	s.grpc.ServeHTTP(trafficWriter{w, tr}, r.WithContext(context.WithValue(r.Context(), trafficKey{}, tr)))
}

// trafficWriter records how long a response has been waiting for the client.
type trafficWriter struct {
	http.ResponseWriter
	traffic *traffic
}

func (w trafficWriter) Write(p []byte) (written int, _ error) {
	defer w.traffic.endWait()
	for chunk := range slices.Chunk(p, chunkBytes) {
		w.traffic.beginWait()
		if w.traffic.conn != nil {
			w.traffic.conn.sent.Add(int64(len(chunk)))
		}
		n, err := w.ResponseWriter.Write(chunk)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

func (w trafficWriter) FlushError() error {
	w.traffic.beginWait()
	defer w.traffic.endWait()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Flush implements http.Flusher. The next Write reports its error.
func (w trafficWriter) Flush() { _ = w.FlushError() }

func (w trafficWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
