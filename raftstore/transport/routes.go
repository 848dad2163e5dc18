package transport

import (
	"context"
	"sync"
	"sync/atomic"

	"braid/internal/raftid"
	"braid/raftstore/route"
)

// routes makes a route.Table safe for concurrent use.
type routes struct {
	mu     sync.Mutex
	table  *route.Table
	absent []raftid.StoreID // the table's Missing; replaced, never modified
}

func (r *routes) setPeers(ids []raftid.StoreID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.table.SetPeers(ids)
	r.absent = r.table.Missing()
}

func (r *routes) tick(delayed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if delayed {
		r.table.Delayed()
	}
	r.table.Tick()
	r.absent = r.table.Missing()
}

func (r *routes) probed(id raftid.StoreID, d route.Direction, missing []raftid.StoreID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.table.Probed(id, d, missing)
}

func (r *routes) responded(id raftid.StoreID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.table.Responded(id)
}

func (r *routes) acknowledged(id raftid.StoreID, acknowledged bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Acknowledged(id, acknowledged)
}

func (r *routes) answered(id raftid.StoreID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Answered(id)
}

func (r *routes) used(id raftid.StoreID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Used(id)
}

func (r *routes) slow(id raftid.StoreID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.table.Slow(id)
}

func (r *routes) late(id raftid.StoreID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Late(id)
}

func (r *routes) takePing(id raftid.StoreID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.TakePing(id)
}

func (r *routes) busy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Busy()
}

func (r *routes) eitherBusy(id raftid.StoreID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Busy() || r.table.PeerBusy(id)
}

func (r *routes) setPeerBusy(id raftid.StoreID, busy bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.table.SetPeerBusy(id, busy)
}

func (r *routes) patience(id raftid.StoreID) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Patience(id)
}

func (r *routes) broken(id raftid.StoreID, d route.Direction) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.table.Broken(id, d)
	r.absent = r.table.Missing()
}

func (r *routes) missing() []raftid.StoreID {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.absent
}

func (r *routes) works(id raftid.StoreID, via route.Route) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Works(id, via)
}

func (r *routes) hop(id raftid.StoreID) route.Route {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.Hop(id)
}

// Route returns the current route to a peer.
func (t *Transport) Route(id raftid.StoreID) route.Route {
	t.routes.mu.Lock()
	defer t.routes.mu.Unlock()
	return t.routes.table.Route(id)
}

// Direct reports whether a peer is alive and this store's own link to it works. The route may still be a detour,
// which outlasts a late probe by seconds.
func (t *Transport) Direct(id raftid.StoreID) bool {
	return t.Alive(id) && (t.Route(id) == route.Direct || t.routes.works(id, route.Direct))
}

// routedStreams are the outgoing streams to a peer that follow its route.
type routedStreams struct {
	mu      sync.Mutex
	streams map[*routedStream]struct{}
	chosen  route.Route
}

type routedStream struct {
	route  route.Route
	cancel context.CancelFunc
	// move is signalled when an open stream should be replaced. It is nil while the stream opens, and for snapshots.
	move chan struct{}
	// silent is set from renew until the next message. A new connection on the same route then replaces the stream too.
	silent atomic.Bool
	// A snapshot cannot resume, so it leaves its route only after that has failed for DownAfter.
	snapshot bool
	failed   int // consecutive looks
}

// renew dials a successor for an open stream that has fallen silent. The stream ends only once that has passed the
// handshake: the peer may have merely paused, and a certificate may have expired since the stream was opened.
func (s *routedStream) renew() {
	s.silent.Store(true)
	signal(s.move)
}

// follow lets reroute manage a stream until release is called.
func (p *peer) follow(s *routedStream) (release func()) {
	p.routed.mu.Lock()
	defer p.routed.mu.Unlock()
	p.routed.streams[s] = struct{}{}
	return func() {
		p.routed.mu.Lock()
		defer p.routed.mu.Unlock()
		delete(p.routed.streams, s)
	}
}

// better reports whether a stream should move from one route to another. While no route works, streams stay where
// they are: the network may be only slow.
func (p *peer) better(from, to route.Route) bool {
	return to != from && p.t.routes.works(p.id, to) && (to == route.Direct || !p.t.routes.works(p.id, from))
}

// reroute moves the streams to the current route, and reports whether that is a working detour.
func (p *peer) reroute() (detour bool) {
	current := p.t.Route(p.id)
	works := p.t.routes.works(p.id, current)
	patience := p.t.routes.patience(p.id)
	p.direct.Store(p.t.routes.works(p.id, route.Direct) && p.links.confirmed())
	p.routed.mu.Lock()
	defer p.routed.mu.Unlock()
	if works && current != p.routed.chosen {
		p.routed.chosen = current
		p.retry()
	}
	for s := range p.routed.streams {
		if s.failed++; p.t.routes.works(p.id, s.route) {
			s.failed = 0
		}
		switch {
		case !p.better(s.route, current):
		case s.route == route.Direct && s.failed <= patience:
		case s.move != nil:
			signal(s.move)
		case s.snapshot && s.failed > p.t.looksMax, !s.snapshot && s.failed > 0:
			s.cancel()
			p.retry()
		}
	}
	return works && current != route.Direct
}

// reopenStreams replaces the streams of frames and requests.
func (p *peer) reopenStreams() {
	p.routed.mu.Lock()
	defer p.routed.mu.Unlock()
	for s := range p.routed.streams {
		if s.move != nil { // one that is still opening may be a successor, and has its own time limit
			s.renew()
		}
	}
}
