package transport

import (
	"cmp"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"

	"braid/internal/raftid"
	"braid/raftstore/route"
)

// gRPC delivers only whole messages, and a large reply takes many seconds on a narrow link. It also delays the probes
// on that link, so the route seems to have failed. Moving the stream to another route, or asking another peer, starts
// the reply again, which only fills one more link if all are narrow. So a store counts the bytes of the unfinished
// message. They say nothing about the peer's health, since its kernel may be sending what it has buffered.

const (
	// growthBytesMin is less than a TCP segment, and more than gRPC's own frames add between two looks.
	growthBytesMin = 512
	// stallDownAfters is how long a message may stop growing, in multiples of DownAfter. It covers a few retransmissions.
	stallDownAfters = 3
	// slowLinkMemory is how long a slow reply counts against its link.
	slowLinkMemory = time.Minute
)

// arrival follows the unfinished message on one connection for calls.
type arrival struct {
	bytes atomic.Uint64 // since the last message of replies
	seen  atomic.Uint64 // bytes at the last look, or zero if a message has ended since
	grown atomic.Bool   // the unfinished message has grown between two looks
	looks atomic.Int64  // for which the last growth still counts
}

func (a *arrival) finished() {
	a.bytes.Store(0)
	a.seen.Store(0)
	a.grown.Store(false)
}

// look reports whether a message that had begun at the last look has grown. Once that message has ended, the growth
// counts for only downAfter more looks, which covers the start of the next one.
func (a *arrival) look(downAfter int64) (grown bool) {
	bytes := a.bytes.Load()
	seen := a.seen.Swap(bytes)
	grown = seen >= growthBytesMin && bytes >= seen+growthBytesMin
	left := max(a.looks.Load()-1, 0)
	switch {
	case grown:
		a.grown.Store(true)
		left = stallDownAfters * downAfter
	case !a.grown.Load():
		left = min(left, downAfter)
	}
	a.looks.Store(left)
	return grown
}

func (a *arrival) recent() bool { return a.looks.Load() > 0 }

// underWay reports whether a successor of the connection would have to start a slow message again.
func (a *arrival) underWay() bool { return a.grown.Load() && a.recent() }

// replyStream is the stream on which a peer's replies arrive at present.
type replyStream struct {
	route    route.Route
	arrival  *arrival
	sequence *sequence
}

// lookAtArrival is called at each look of watch.
func (p *peer) lookAtArrival() {
	s := p.replies.Load()
	if s == nil {
		return
	}
	grown := s.arrival.look(int64(p.t.looksMax))
	if grown {
		// The peer's gRPC server closes a connection on which it reads nothing, because its ping waits behind the reply.
		s.sequence.acknowledgeNow()
		p.t.slowLinks.add(p.lastHop(s.route))
	}
}

// lastHop returns the store over whose link a peer's replies arrive on a route.
func (p *peer) lastHop(r route.Route) raftid.StoreID { return cmp.Or(r.Via, p.id) }

// slowLinks remembers when replies last arrived slowly over the link from each store.
type slowLinks struct {
	mu   sync.Mutex
	last map[raftid.StoreID]time.Time
}

func (s *slowLinks) add(from raftid.StoreID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last == nil {
		s.last = map[raftid.StoreID]time.Time{}
	}
	s.last[from] = time.Now()
}

func (s *slowLinks) has(from raftid.StoreID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, ok := s.last[from]
	return ok && time.Since(at) < slowLinkMemory
}

// restartIsFutile reports whether next would replace c, and start its slow reply again on a link that was slow too.
// All calls queue behind such a reply, so any other link is worth a try.
func (p *peer) restartIsFutile(c, next *connection) bool {
	return (next.route != c.route || c.silent.Load()) && p.t.slowLinks.has(p.lastHop(next.route))
}

// awaitSlowReply returns when no slow reply is under way on a connection, because it has ended or stalled.
func (p *peer) awaitSlowReply(c *connection) {
	// After a reply, the next one needs two looks to count as slow.
	tick := time.NewTicker(p.t.cfg.PingInterval / looksPerPing / 2)
	defer tick.Stop()
	for c.arrival != nil && c.arrival.underWay() {
		select {
		case <-c.ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// Receiving reports whether a large reply of a store is arriving slowly, or has just done so.
func (t *Transport) Receiving(from raftid.StoreID) bool {
	p := t.peer(from)
	if p == nil {
		return false
	}
	s := p.replies.Load()
	return s != nil && s.arrival.recent()
}

// CallWithin is Call with a timeout, which is prolonged by up to grace for as long as Receiving holds.
func (t *Transport) CallWithin(ctx context.Context, timeout, grace time.Duration, to raftid.StoreID, method Method, payload []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout+grace)
	defer cancel()
	expired := make(chan struct{})
	timer := time.AfterFunc(timeout, func() {
		defer close(expired)
		for ctx.Err() == nil && t.Receiving(to) {
			select {
			case <-ctx.Done():
			case <-time.After(t.cfg.PingInterval):
			}
		}
	})
	defer timer.Stop()
	return t.CallUntil(ctx, expired, to, method, payload)
}

// countingCredentials count what a connection reads. A dialer cannot do that, because gRPC sets its TCP options only
// on a plain *net.TCPConn.
type countingCredentials struct {
	credentials.TransportCredentials
	bytes *atomic.Uint64
}

func (c countingCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return c.TransportCredentials.ClientHandshake(ctx, authority, countingConn{conn, c.bytes})
}

func (c countingCredentials) Clone() credentials.TransportCredentials {
	return countingCredentials{c.TransportCredentials.Clone(), c.bytes}
}

type countingConn struct {
	net.Conn
	bytes *atomic.Uint64
}

func (c countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.bytes.Add(uint64(n))
	return n, err
}
