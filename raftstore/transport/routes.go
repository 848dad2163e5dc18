package transport

import (
	"context"
	"sync"

	"go.uber.org/zap"

	"braid/raftstore/raftid"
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

func (r *routes) tick() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.table.Tick()
	r.absent = r.table.Missing()
}

func (r *routes) probed(id raftid.StoreID, d route.Direction, missing []raftid.StoreID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.table.Probed(id, d, missing)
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

// routedStreams are the outgoing streams to a peer that follow its route.
type routedStreams struct {
	mu      sync.Mutex
	streams map[*routedStream]struct{}
	logged  route.Route
}

type routedStream struct {
	route  route.Route
	cancel context.CancelFunc
	// A snapshot cannot resume, so it leaves its route only after that has failed for DownAfter.
	snapshot bool
	failed   int // consecutive looks
}

// follow returns the route for a new stream. Until release is called, reroute may end the stream with cancel.
func (p *peer) follow(cancel context.CancelFunc, snapshot bool) (_ route.Route, release func()) {
	s := &routedStream{route: p.t.Route(p.id), cancel: cancel, snapshot: snapshot}
	p.routed.mu.Lock()
	defer p.routed.mu.Unlock()
	p.routed.streams[s] = struct{}{}
	return s.route, func() {
		p.routed.mu.Lock()
		defer p.routed.mu.Unlock()
		delete(p.routed.streams, s)
	}
}

// reroute moves the streams to the current route, and reports whether that is a working detour. While no route
// works, streams stay where they are: the network may be only slow.
func (p *peer) reroute() (detour bool) {
	current := p.t.Route(p.id)
	works := p.t.routes.works(p.id, current)
	p.direct.Store(works && current == route.Direct)
	if !works {
		return false
	}
	p.routed.mu.Lock()
	defer p.routed.mu.Unlock()
	if current != p.routed.logged {
		p.routed.logged = current
		if current == route.Direct {
			p.t.log.Info("direct connection to a peer restored", zap.Stringer("store", p.id))
		} else {
			p.t.log.Warn("no direct connection to a peer; using another route", zap.Stringer("store", p.id), zap.Stringer("route", current))
		}
		p.retry()
	}
	for s := range p.routed.streams {
		if s.failed++; p.t.routes.works(p.id, s.route) {
			s.failed = 0
		}
		if s.route != current && (!s.snapshot || s.failed > p.t.looksMax) {
			s.cancel()
			p.retry()
		}
	}
	return current != route.Direct
}

// reopenStreams ends the streams of frames and requests.
func (p *peer) reopenStreams() {
	p.routed.mu.Lock()
	defer p.routed.mu.Unlock()
	for s := range p.routed.streams {
		if !s.snapshot {
			s.cancel()
		}
	}
}
