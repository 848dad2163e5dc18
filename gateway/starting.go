package gateway

import (
	"context"
	"errors"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"time"
)

// These bound what waits for a starting node, whose clients may have given up long ago.
const (
	waitingMax     = 4096
	waitingTimeout = time.Minute
)

var errStarting = errors.New("the node is starting")

// startGate holds clients back until Open. A gRPC client waits before the HTTP/2 handshake, as with a starting etcd,
// so that its balancer sends requests to other endpoints.
type startGate struct {
	open    atomic.Bool
	waiting atomic.Int32
	held    context.Context // ends with Open or Stop
	release context.CancelFunc
}

// pass waits for Open, and reports whether the client may proceed.
func (g *startGate) pass(ctx context.Context) bool {
	if g.open.Load() {
		return true
	}
	defer g.waiting.Add(-1)
	if g.waiting.Add(1) <= waitingMax {
		select {
		case <-g.held.Done():
		case <-ctx.Done():
		case <-time.After(waitingTimeout):
		}
	}
	return g.open.Load()
}

// guard makes HTTP requests wait, except those for the status page.
func (g *startGate) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if g.open.Load() || strings.HasPrefix(path.Clean(r.URL.EscapedPath())+"/", "/status/") || g.pass(r.Context()) {
			next.ServeHTTP(w, r)
		} else {
			http.Error(w, errStarting.Error(), http.StatusServiceUnavailable)
		}
	})
}

// Open ends the wait of Config.Starting. It must not be called during or after Stop.
func (s *Server) Open() {
	size, _ := s.cfg.Cluster.DBSize() // before any client's write
	if s.gate.open.Swap(true) {
		return
	}
	s.gate.release()
	s.serving.Go(s.watchLeader)
	s.serving.Go(s.evictStalled)
	if s.cfg.Auth == nil {
		return
	}
	if d, ok := s.cfg.Cluster.(Disk); ok {
		s.serving.Go(func() { s.watchDisk(d) })
	}
	if s.cfg.Cluster.DBSizeQuota() > 0 {
		s.serving.Go(func() { s.watchQuota(size) })
	}
}
