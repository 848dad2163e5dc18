package gateway

import (
	"context"
	"io"
	"log"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/gateway/internal/preface"
)

// Front accepts the connections of a Server. It can do so before that Server exists, so that a node responds to
// probes while it imports, repairs or recovers its data. All other clients wait.
type Front struct {
	log       *zap.Logger
	gate      startGate
	turnstile *turnstile
	grpcConns *connListener // connections that speak gRPC
	httpConns *connListener // connections that speak HTTP

	server   atomic.Pointer[Server]
	attached chan struct{} // closed when server is set

	// early serves the HTTP connections that arrive before the Server.
	early      *http.Server
	earlyConns *connListener
	earlyPages http.Handler
	earlyDone  sync.WaitGroup

	mu struct {
		sync.Mutex
		stopped   bool
		listeners map[net.Listener]struct{}
		sniffing  map[net.Conn]struct{}
	}
	accepting sync.WaitGroup // Serve calls and the connections being looked at; grows under mu
}

type earlyConnKey struct{}

// NewFront returns a Front for Config.Front. The whitelist is Config.HostWhitelist. Close must be called in the end.
func NewFront(logger *zap.Logger, hostWhitelist []string) *Front {
	f := &Front{
		log: logger, attached: make(chan struct{}), earlyPages: earlyPages(), turnstile: newTurnstile(),
		grpcConns: newConnListener(), httpConns: newConnListener(), earlyConns: newConnListener(),
	}
	f.mu.listeners = make(map[net.Listener]struct{})
	f.mu.sniffing = make(map[net.Conn]struct{})
	f.gate.held, f.gate.release = context.WithCancel(context.Background())
	f.early = &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if f.server.Load() != nil || !isProbe(r) {
				f.forward(w, r)
			} else if acceptsHost(w, r, hostWhitelist) {
				f.earlyPages.ServeHTTP(w, r)
			}
		}),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, earlyConnKey{}, c)
		},
		ReadHeaderTimeout: sniffTimeout,
		ErrorLog:          log.New(io.Discard, "", 0),
		// A proxy keeps an early connection for as long as it has a stream.
		HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: httpStreamWindowBytes, MaxReceiveBufferPerConnection: httpConnWindowBytes},
	}
	preface.Configure(f.early)
	f.early.SetKeepAlivesEnabled(false) // the next request may find the Server
	f.earlyDone.Go(func() { f.serveOn("early http", f.early.Serve(f.earlyConns)) })
	return f
}

func (f *Front) attach(s *Server) {
	f.server.Store(s)
	close(f.attached)
}

// httpListener returns where a new HTTP connection goes.
func (f *Front) httpListener() *connListener {
	if f.server.Load() == nil {
		return f.earlyConns
	}
	return f.httpConns
}

// forward passes an early request to the Server, once there is one.
func (f *Front) forward(w http.ResponseWriter, r *http.Request) {
	select {
	case <-f.attached:
	case <-f.gate.held.Done():
	case <-r.Context().Done():
	case <-time.After(waitingTimeout):
	}
	s := f.server.Load()
	if s == nil {
		http.Error(w, errStarting.Error(), http.StatusServiceUnavailable)
		return
	}
	conn := r.Context().Value(earlyConnKey{}).(net.Conn)
	s.http.Handler.ServeHTTP(w, r.WithContext(s.httpConnContext(r.Context(), conn)))
}

// MetricsHandler answers /metrics and the health pages only, for listeners of their own.
func (f *Front) MetricsHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s := f.server.Load(); s != nil {
			s.pages.ServeHTTP(w, r)
		} else {
			f.earlyPages.ServeHTTP(w, r)
		}
	})
}

// stopAccepting closes the listeners and releases waiting clients. It reports whether this is the first call.
func (f *Front) stopAccepting() (first bool) {
	f.mu.Lock()
	first = !f.mu.stopped
	f.mu.stopped = true
	for l := range f.mu.listeners {
		l.Close()
	}
	for c := range f.mu.sniffing {
		c.Close()
	}
	f.mu.Unlock()
	f.gate.release()
	f.accepting.Wait()
	return first
}

// Close stops accepting connections, and waits for early requests until ctx ends. Server.Stop includes it; a Front
// that has a Server must not be closed before that.
func (f *Front) Close(ctx context.Context) {
	f.stopAccepting()
	if err := f.early.Shutdown(ctx); err != nil {
		f.early.Close()
	}
	f.earlyDone.Wait()
}
