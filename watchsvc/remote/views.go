package remote

import (
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc"
	"braid/watchsvc/internal/keyset"
)

// These methods show the table of spans to the History and the Server, which never take its lock themselves.

// route returns the route for reading key through a revision, with the whole span that it serves.
func (s *Service) route(key []byte, through mvcc.Revision) route {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.segments[s.find(key)]
	if r := g.holder; r != nil && (r.resolved.load() >= through || s.heldThrough(r) >= through) {
		return route{span: g.span, local: r}
	}
	rt := route{span: g.span, region: s.regionOf(key), first: g.upstream.store, last: g.quiet.lastEventThrough(through)}
	if rt.region != nil {
		rt.span = rt.span.Intersect(rt.region.Span)
	}
	return rt
}

// raiseFloor records the GC threshold of a replica that was read, for the hub to check (C1).
func (s *Service) raiseFloor(span mvcc.Span, floor mvcc.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.overlapping(span) {
		g.floor.raise(floor)
	}
}

func (s *Service) lossCount() uint64 { return s.losses.Load() }

// lostKeys reports whether a local replica gave up keys since lossCount had the given value. What was
// read from the engine meanwhile may then lack discarded data (X4).
func (s *Service) lostKeys(since uint64) bool {
	return s.losses.Load() != since
}

// holding is what a local replica held at one moment.
type holding struct {
	replica *replica // nil if there is none
	span    mvcc.Span
	through mvcc.Revision
}

func (s *Service) holding(id pdpb.RegionID) holding {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.replicas[id]; r != nil {
		return holding{r, r.span, s.heldThrough(r)}
	}
	return holding{}
}

// extend continues an update that has no events yet. With nil keys, it takes those of all keys.
func (s *Service) extend(u *update, epoch uint64, keys keyset.Set, budget int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.replicas[u.region]
	if r == nil {
		u.status = statusAbsent
		return
	}
	// The table hears of a split before the replica shows its new epoch.
	pos := r.Applied()
	if pos.Descriptor.Epoch > epoch || !r.span.Covers(pos.Descriptor.Span) {
		u.status = statusStale
		return
	}
	u.hasLeader, u.floor = r.hasLeader(), pos.Floor
	if budget <= 0 {
		return
	}
	x := watchsvc.Excerpt{Through: r.resolvedThrough(), Gap: true}
	if segments := s.joinLocal(r); len(segments) == 1 {
		x = segments[0].feed.Excerpt(u.through, keys, pollRevisions, budget)
	}
	if x.Through <= u.through {
		return
	}
	u.events, u.through = x.Events, x.Through
	u.skipped += x.Skipped
	if x.Gap {
		u.status = statusGap
	}
}
