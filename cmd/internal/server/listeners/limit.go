// Package listeners guards a node's listening sockets. It divides the process's file descriptors among them, so that
// no number of connections takes those that storage needs, and checks where a peer calls from.
package listeners

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
)

// Limits bounds the incoming connections of each kind. The kinds are separate, so that clients cannot shut out peers
// or probes.
type Limits struct{ Clients, Peers, Metrics *Limit }

// NewLimits divides files descriptors, of which the state engine may use engineFiles.
func NewLimits(files, engineFiles int, log *zap.Logger) (Limits, error) {
	share := func(divisor, least, most int) int { return min(max(files/divisor, least), most) }
	// For the WAL, temporary files and outgoing connections.
	internal := share(8, 64, 4096)
	peers, metrics := share(16, 32, 4096), share(64, 8, 256)
	clients := files - engineFiles - internal - peers - metrics
	if clients <= 0 {
		return Limits{}, fmt.Errorf("the limit of %d open files leaves none for clients; raise it with ulimit -n or LimitNOFILE", files)
	}
	return Limits{newLimit("client", clients, log), newLimit("peer", peers, log), newLimit("metrics", metrics, log)}, nil
}

// Register adds the limits' metrics.
func (ls Limits) Register(r prometheus.Registerer) {
	for _, l := range []*Limit{ls.Clients, ls.Peers, ls.Metrics} {
		labels := prometheus.Labels{"listener": l.kind}
		r.MustRegister(
			prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "braid_connections_open", Help: "Incoming connections.", ConstLabels: labels},
				func() float64 { return float64(len(l.slots)) }),
			prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "braid_connections_limit", Help: "Incoming connections that the limit of open files allows.", ConstLabels: labels},
				func() float64 { return float64(cap(l.slots)) }),
			prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "braid_connections_refused_total", Help: "Incoming connections closed at the limit.", ConstLabels: labels},
				func() float64 { return float64(l.refused.Load()) }),
		)
	}
}

// Limit bounds the open connections of any number of listeners together.
type Limit struct {
	kind    string
	slots   chan struct{}
	refused atomic.Uint64
	log     *zap.Logger
}

func newLimit(kind string, connections int, log *zap.Logger) *Limit {
	return &Limit{kind: kind, slots: make(chan struct{}, connections), log: log}
}

// Apply returns a listener that closes connections beyond the limit at once, so that their clients try another
// node. It must be below TLS, or unfinished handshakes would not count.
func (l *Limit) Apply(to net.Listener) net.Listener { return limitedListener{to, l} }

type limitedListener struct {
	net.Listener
	limit *Limit
}

func (ll limitedListener) Accept() (net.Conn, error) {
	l := ll.limit
	for {
		conn, err := ll.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case l.slots <- struct{}{}:
			return &limitedConn{Conn: conn, limit: l}, nil
		default:
		}
		refused := l.refused.Add(1)
		l.log.Warn("too many connections; refusing new ones until some close or the limit of open files is raised",
			zap.String("listener", l.kind), zap.Int("limit", cap(l.slots)), zap.Uint64("refused-total", refused),
			zap.Stringer("remote-addr", conn.RemoteAddr()))
		_ = conn.Close() // nothing was written
	}
}

type limitedConn struct {
	net.Conn
	limit    *Limit
	released sync.Once
}

func (c *limitedConn) Close() error {
	defer c.released.Do(func() { <-c.limit.slots })
	return c.Conn.Close()
}
