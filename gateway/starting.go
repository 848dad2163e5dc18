package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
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

// guard makes HTTP requests wait, except probes and those for the status page.
func (s *Server) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.gate.open.Load() || isProbe(r) || strings.HasPrefix(path.Clean(r.URL.EscapedPath())+"/", "/status/") || s.gate.pass(r.Context()) {
			next.ServeHTTP(w, r)
		} else {
			http.Error(w, errStarting.Error(), http.StatusServiceUnavailable)
		}
	})
}

// probePaths are the patterns of the metrics and health pages.
var probePaths = []string{"/metrics", "/health", "/livez", "/livez/", "/readyz", "/readyz/"}

func isProbe(r *http.Request) bool {
	if r.Method != http.MethodGet { // gRPC over the HTTP server uses POST, with any path
		return false
	}
	dir, _ := path.Split(r.URL.Path)
	return slices.Contains(probePaths, r.URL.Path) || slices.Contains(probePaths, dir)
}

// startingPages reports a starting node as live and not ready. Restarting it would not bring a quorum back, and
// would begin an import or a repair again.
func startingPages(metrics http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", metrics)
	mux.HandleFunc("GET /health", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("serializable") == "true" {
			fmt.Fprint(w, `{"health":"true","reason":""}`)
		} else {
			NotReady().ServeHTTP(w, r)
		}
	})
	live := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ok\n") }
	mux.HandleFunc("GET /livez", live)
	mux.HandleFunc("GET /livez/serializable_read", live)
	mux.Handle("GET /readyz", NotReady())
	mux.Handle("GET /readyz/", NotReady())
	return mux
}

// earlyPages are startingPages for a node that has not opened its data.
func earlyPages() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(processCollectors()...)
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
			ch <- prometheus.MustNewConstMetric(descHasLeader, prometheus.GaugeValue, 0)
		}))
	return startingPages(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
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
	s.serving.Go(s.watchDisk)
	if s.cfg.Cluster.DBSizeQuota() > 0 {
		s.serving.Go(func() { s.watchQuota(size) })
	}
}
