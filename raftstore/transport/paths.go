package transport

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"braid/internal/raftid"
)

// Pings travel in order with Raft's entries, so they show what probes cannot: that a peer is far away, or that data to
// it waits or does not arrive at all. Leaders are chosen on that evidence (B17, K8).

const (
	// pathSamples is how many round trips make an estimate. The shortest counts, so a burst of data does not.
	pathSamples = 3
	// A round trip is surprising if it exceeds twice the estimate by this, which is more than a loaded machine adds.
	surpriseMin = 10 * time.Millisecond
	// unansweredLinksMin links in a row must open and then fall silent before large packets are blamed.
	unansweredLinksMin = 2
)

// openStream is a stream of frames.
type openStream struct {
	pings  *pingClock
	cancel func()
}

// path is what is known about the way of data to one peer.
type path struct {
	sent, received atomic.Uint64 // see Path
	framesSent     atomic.Uint64 // the part of sent that pings wait behind
	backlog        atomic.Uint64 // see Path

	stream     atomic.Pointer[openStream] // nil while there is none
	extraPings atomic.Int32               // to send, one in each ping interval

	slow atomic.Bool // as this store tells the peer
	// When its last probe came, since Transport.origin, and what that said.
	probed    atomic.Int64
	complains atomic.Bool

	mu         sync.Mutex
	samples    []time.Duration // oldest first
	shortest   time.Duration   // of all round trips, also on earlier connections
	surprising int             // consecutive samples
	doubted    time.Time       // since when a response is awaited, for Blocked or after a stream has ended; or zero
	// unansweredLinks have passed their handshake since a link last had a response, the newest at linkOpened.
	unansweredLinks int
	linkOpened      time.Time
}

// observe takes a round trip, and returns how many in a row have been surprising.
func (w *path) observe(took time.Duration) (surprising int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.surprising++
	if len(w.samples) == 0 || took <= 2*slices.Min(w.samples)+surpriseMin {
		w.surprising = 0
	}
	if len(w.samples) == pathSamples {
		w.samples = slices.Delete(w.samples, 0, 1)
	}
	w.samples = append(w.samples, took)
	return w.surprising
}

// roundTrip returns the estimate, or for how long a response has been awaited if that is more. Zero means unknown.
func (w *path) roundTrip() (estimate time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.stream.Load(); s != nil && len(w.samples) > 0 {
		estimate = max(slices.Min(w.samples), s.pings.silence())
	}
	if !w.doubted.IsZero() {
		estimate = max(estimate, time.Since(w.doubted))
	}
	return estimate
}

func (w *path) noteShortest(took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.shortest == 0 || took < w.shortest {
		w.shortest = took
	}
}

func (w *path) shortestRoundTrip() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.shortest
}

// takePing reports whether an extra ping is due. Only the stream's sender may call it.
func (w *path) takePing() bool {
	due := w.extraPings.Load() > 0
	if due {
		w.extraPings.Add(-1)
	}
	return due
}

// doubt returns since when a response to a ping is awaited, and whether that is from now.
func (w *path) doubt() (since time.Time, fresh bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	fresh = w.doubted.IsZero()
	if fresh {
		w.doubted = time.Now()
	}
	return w.doubted, fresh
}

func (w *path) endDoubt() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.doubted = time.Time{}
}

func (w *path) openedLink() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unansweredLinks++
	w.linkOpened = time.Now()
}

func (w *path) linkAnswered() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unansweredLinks = 0
}

// measured takes the round trip of a ping. A change on one path has the others measured too. Idle ones would otherwise
// keep their old estimates for many seconds, and a delay of the whole network would seem to be the leader's alone.
func (p *peer) measured(took time.Duration) {
	p.path.noteShortest(took) // even while busy: the first ping may be the only one that meets no queue
	if p.t.routes.eitherBusy(p.id) {
		return // it says more about a processor than about the path
	}
	switch p.path.observe(took) {
	case 1:
		p.path.extraPings.Store(1)
	case 2:
		for _, other := range *p.t.peers.Load() {
			other.path.extraPings.Store(pathSamples)
		}
	}
}

// Path describes the way of data to a peer.
type Path struct {
	Alive bool
	// RoundTrip is zero if it is unknown, as while either end is short of CPU.
	RoundTrip time.Duration
	// Shortest is the least round trip since the start, or zero.
	Shortest time.Duration
	// Since the start, SentBytes counts all but requests, and ReceivedBytes the connections for calls and snapshots.
	SentBytes, ReceivedBytes uint64
	// BacklogBytes is how many bytes of frames keep waiting on the way to the peer, beyond those that its distance explains.
	BacklogBytes uint64
	// ElectionTimeout is the peer's, or zero if it is unknown.
	ElectionTimeout time.Duration
	// Blocked says that the peer is alive, and no ping has been answered for twice DownAfter.
	Blocked bool
	// Heard says that a probe of the peer has arrived within twice that time, and Complains that it called this store slow.
	Heard, Complains bool
}

// Paths returns the paths to all peers.
func (t *Transport) Paths() map[raftid.StoreID]Path {
	paths := map[raftid.StoreID]Path{}
	stalled := t.cfg.Stalled != nil && t.cfg.Stalled() // the peers then complain of the disk, not of the path
	for id, p := range *t.peers.Load() {
		path := Path{Alive: p.alive.Load(), ElectionTimeout: p.claim.load().ElectionTimeout, Shortest: p.path.shortestRoundTrip()}
		path.SentBytes, path.ReceivedBytes = p.path.sent.Load(), p.path.received.Load()
		if !t.routes.eitherBusy(id) {
			path.BacklogBytes = p.path.backlog.Load()
			path.RoundTrip, path.Complains = p.path.roundTrip(), p.path.complains.Load() && !stalled
		}
		path.Blocked = path.Alive && path.RoundTrip >= t.cfg.blockedAfter()
		path.Heard = time.Since(t.origin)-time.Duration(p.path.probed.Load()) < 2*t.cfg.blockedAfter()
		paths[id] = path
	}
	return paths
}

// Complain makes the probes to these peers, and to no others, say that they are slow.
func (t *Transport) Complain(slow []raftid.StoreID) {
	for id, p := range *t.peers.Load() {
		p.path.slow.Store(slices.Contains(slow, id))
	}
}

// takeFlags takes what a probe says about the health of both ends.
func (p *peer) takeFlags(flags byte) {
	p.path.complains.Store(flags&probeComplains != 0)
	p.path.probed.Store(int64(time.Since(p.t.origin)))
}

// Blocked reports whether no ping to a peer has been answered for twice DownAfter. The first call after a response
// sends a ping and starts that time. A lack of CPU at either end explains the delay otherwise.
func (t *Transport) Blocked(to raftid.StoreID) bool {
	p := t.peer(to)
	if p == nil || t.routes.eitherBusy(to) {
		return false
	}
	since, fresh := p.path.doubt()
	if fresh {
		p.path.extraPings.CompareAndSwap(0, 1)
	}
	return time.Since(since) >= t.cfg.blockedAfter()
}

// DropBacklogs ends the streams on which frames wait for longer than DownAfter, and so discards those frames. The
// appends and heartbeats of a leader that has stepped down would otherwise postpone the election for as long.
func (t *Transport) DropBacklogs() {
	for _, p := range *t.peers.Load() {
		if s := p.path.stream.Load(); s != nil && p.path.roundTrip() > t.cfg.DownAfter {
			s.cancel()
		}
	}
}

// blockedAfter is how long the largest request takes on a link of 6 Mbit/s, at the default timeouts.
func (c *Config) blockedAfter() time.Duration { return 2 * c.DownAfter }

// LosesLargePackets reports whether links to a peer keep passing their handshake, which is small, and then get no
// response to their first probe, which is padded (B16).
func (t *Transport) LosesLargePackets(to raftid.StoreID) bool {
	p := t.peer(to)
	if p == nil {
		return false
	}
	p.path.mu.Lock()
	defer p.path.mu.Unlock()
	// A silent link is replaced within twice DownAfter and the time to connect.
	recent := time.Since(p.path.linkOpened) < 2*(2*t.cfg.DownAfter+t.cfg.connectTimeout())
	return p.path.unansweredLinks >= unansweredLinksMin && recent
}
