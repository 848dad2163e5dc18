package remote

import (
	"bytes"
	"slices"
	"sort"
	"sync/atomic"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/watchsvc"
)

// Replica is a local replica that has state; *region.Replica implements it. Its methods must not
// block. It is an alias so that callers can declare Attach without importing this package.
type Replica = interface {
	CompleteThrough() mvcc.Revision
	Applied() regionpb.Position
	Leader() (leader raftid.StoreID, local bool)
}

// replica is a Replica from one Attach to the next.
type replica struct {
	Replica
	id       pdpb.RegionID
	span     mvcc.Span // guarded by Service.mu; only shrinks
	resolved watermark
}

// resolvedThrough is the revision through which the engine holds the span's events. Unlike
// CompleteThrough it never falls.
func (r *replica) resolvedThrough() mvcc.Revision { return r.resolved.raise(r.CompleteThrough()) }

// heldThrough is resolvedThrough, including what the hub concluded while the replica was idle (W9). Called with mu held.
func (s *Service) heldThrough(r *replica) mvcc.Revision {
	resolved, fed := r.resolvedThrough(), mvcc.Latest
	for _, g := range s.overlapping(r.span) {
		if g.source.Load() != r || resolved < g.handover { // the cursor may be another source's
			return resolved
		}
		fed = min(fed, g.feed.Through())
	}
	return r.resolved.raise(fed)
}

func (r *replica) hasLeader() bool {
	leader, local := r.Leader()
	return local || leader != 0
}

// segment is a row of the table and a source of the hub. Its cursor is feed.Through.
//
// Segments are divided at each region boundary that the directory or a local replica reveals.
// Either may be ahead, so a replica or a directory entry can cover several segments for a while.
type segment struct {
	service *Service
	feed    *watchsvc.Feed

	// source feeds the segment; nil means a remote replica. It is written under Service.mu.
	source     atomic.Pointer[replica]
	watched    atomic.Bool
	awaited    atomic.Bool // since noticeAwaited last looked
	needed     watermark   // by progress requests
	leaderless atomic.Bool // as the remote source reported, or the region cannot be reached
	floor      watermark   // the highest GC threshold that other sources reported

	// Guarded by Service.mu.
	span mvcc.Span
	// holder is the local replica with the span's state, if any. While it is not yet the source,
	// it has applied no event above the cursor.
	holder *replica
	// handover is the cursor when source took over. Events up to it were fed already.
	handover mvcc.Revision
	upstream upstream
	quiet    quietRevisions
}

// CompleteThrough implements watchsvc.Source. A remote source advances the feed directly.
func (g *segment) CompleteThrough() mvcc.Revision {
	if r := g.source.Load(); r != nil {
		// A replica that lost the span meanwhile speaks only for the keys it kept.
		if rev := r.resolvedThrough(); g.source.Load() == r {
			return rev
		}
	}
	return 0
}

// TrackIdle implements watchsvc.Source. A later change of the source goes through the feed.
func (g *segment) TrackIdle() (region uint64, ok bool) {
	r, track := g.source.Load(), g.service.cfg.TrackIdle
	if r == nil || track == nil {
		return 0, false
	}
	return uint64(r.id), track(r.id, r.Applied().Item) && g.source.Load() == r
}

// Floor implements watchsvc.Source.
func (g *segment) Floor() mvcc.Revision {
	return max(g.service.cfg.Order.Mark().Floor, g.Collected())
}

// Collected implements watchsvc.Source.
func (g *segment) Collected() mvcc.Revision {
	floor := g.floor.load()
	if r := g.source.Load(); r != nil {
		floor = max(floor, r.Applied().Floor)
	}
	return floor
}

// Led implements watchsvc.Source.
func (g *segment) Led() bool {
	if r := g.source.Load(); r != nil {
		return r.hasLeader()
	}
	return !g.leaderless.Load()
}

// Remote implements watchsvc.Source.
func (g *segment) Remote() bool { return g.source.Load() == nil }

// Watched implements watchsvc.Source.
func (g *segment) Watched(on bool) {
	g.watched.Store(on)
	if g.source.Load() == nil && !g.service.rewatched.Swap(true) {
		g.service.signal()
	}
}

// Awaited implements watchsvc.Source.
func (g *segment) Awaited() {
	if g.Remote() && !g.awaited.Swap(true) {
		g.service.signal()
	}
}

// AwaitedThrough implements watchsvc.Source.
func (g *segment) AwaitedThrough(rev mvcc.Revision) {
	if g.Remote() && rev > g.needed.load() {
		g.needed.raise(rev)
		g.service.signal()
	}
}

// FilterRevoked implements watchsvc.Source.
func (g *segment) FilterRevoked() { g.service.signal() }

// setSource replaces the source and keeps the cursor (W4).
func (g *segment) setSource(r *replica) {
	g.handover = g.feed.Through()
	if old := g.source.Load(); old != nil {
		g.floor.raise(old.Applied().Floor)
	}
	g.upstream = upstream{}
	g.leaderless.Store(false)
	g.source.Store(r)
	g.service.invalidate()
	g.feed.Events(nil, g.handover) // wakes the hub: the new source may be further
}

func (s *Service) invalidate() {
	s.stale.Store(true)
	s.signal()
}

// Attach reports that a local replica has the state at pos: it started, installed a snapshot, or
// was created by a split or merge. Call it before the replica shows the new state.
func (s *Service) Attach(pos *regionpb.Position, local Replica) {
	r := &replica{Replica: local, id: pos.Descriptor.ID, span: pos.Descriptor.Span}
	r.resolved.raise(pos.Revision)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.divide(r.span.Start)
	if r.span.End != nil {
		s.divide(r.span.End)
	}
	var replaced []*replica
	for _, g := range s.overlapping(r.span) {
		if old := g.holder; old != nil && !slices.Contains(replaced, old) {
			replaced = append(replaced, old)
			if old.span.Covers(r.span) {
				r.resolved.raise(s.heldThrough(old))
			}
		}
		g.holder = r
		cursor := g.feed.Through()
		if pos.Revision > cursor {
			g.feed.Reset(pos.Revision) // W3
		}
		// Watchers keep their remote source while a new replica catches up.
		if pos.Revision >= cursor || g.source.Load() != nil || !g.watched.Load() {
			g.setSource(r)
		}
	}
	for _, old := range replaced {
		s.release(old, r.span.Start)
	}
	s.replicas[r.id] = r
	s.joinLocal(r)
}

// Narrow reports that a replica split at key. Call it before the replica shows the split as
// applied. The child's keys have a remote source unless Attach follows.
func (s *Service) Narrow(id pdpb.RegionID, key []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.replicas[id]; r != nil && r.span.Contains(key) {
		s.divide(key)
		s.release(r, key)
	}
}

// Detach reports that a replica has stopped for good. Call it before its state is discarded (X4).
func (s *Service) Detach(id pdpb.RegionID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.replicas[id]; r != nil {
		s.release(r, r.span.Start)
	}
}

// release takes a replica's keys away, from a segment boundary on.
func (s *Service) release(r *replica, from []byte) {
	s.losses.Add(1)
	for _, g := range s.overlapping(r.span.Intersect(mvcc.Span{Start: from})) {
		if g.holder == r {
			g.holder, s.aligned = nil, false
			g.setSource(nil)
		}
	}
	if bytes.Compare(from, r.span.Start) > 0 {
		r.span.End = from
	} else {
		delete(s.replicas, r.id)
	}
}

// Feed takes a batch that a local replica applied; see region.Observer.Events.
func (s *Service) Feed(id pdpb.RegionID, events []mvcc.Version, through mvcc.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.replicas[id]
	if r == nil {
		return
	}
	segments := s.overlapping(r.span)
	for _, g := range segments {
		if g.source.Load() != r {
			if through < g.feed.Through() {
				continue
			}
			g.setSource(r)
		}
		fresh := above(events, g.handover)
		if len(segments) > 1 {
			fresh = within(fresh, g.span)
		}
		g.feed.Events(fresh, through)
	}
	r.resolved.raise(through) // only now: the hub takes it as proof that the events were fed
	if len(segments) > 1 {
		s.joinLocal(r)
	}
	if s.Server.hasPolls() {
		s.signal()
	}
}

// find returns the index of the segment that contains key.
func (s *Service) find(key []byte) int {
	return sort.Search(len(s.segments), func(i int) bool { return bytes.Compare(s.segments[i].span.Start, key) > 0 }) - 1
}

// overlapping returns the segments that overlap span. The slice is valid until the next divide.
func (s *Service) overlapping(span mvcc.Span) []*segment {
	lo := s.find(span.Start)
	hi := lo + 1
	for hi < len(s.segments) && span.Contains(s.segments[hi].span.Start) {
		hi++
	}
	return s.segments[lo:hi]
}

// divide makes key a segment boundary. Both halves keep the source and the cursor.
func (s *Service) divide(key []byte) {
	i := s.find(key)
	left := s.segments[i]
	if bytes.Equal(left.span.Start, key) {
		return
	}
	right := &segment{
		service: s, span: mvcc.Span{Start: key, End: left.span.End},
		holder: left.holder, handover: left.handover, upstream: upstream{store: left.upstream.store},
	}
	right.source.Store(left.source.Load())
	right.floor.raise(left.floor.load())
	right.feed = left.feed.Split(key, right)
	left.span.End = key
	s.segments = slices.Insert(s.segments, i+1, right)
}

// syncDirectory loads the directory and divides the remote segments at its boundaries. Local
// segments are divided when their replica applies the split.
func (s *Service) syncDirectory() {
	if version := s.cfg.Order.RegionsVersion(); version != s.version {
		s.version, s.regions, s.aligned = version, s.cfg.Order.Regions(), false
	}
	if s.aligned {
		return
	}
	s.aligned, s.refollow = true, true
	for i := range s.regions {
		if start := s.regions[i].Span.Start; s.segments[s.find(start)].source.Load() == nil {
			s.divide(start)
		}
	}
	s.findSeams()
	for _, g := range s.wanted {
		g.upstream.retryAt = 0 // it may have been waiting for this directory
	}
}

// regionOf returns the directory's entry for a key, or nil while there is no directory.
func (s *Service) regionOf(key []byte) *pdpb.Descriptor {
	i := sort.Search(len(s.regions), func(i int) bool { return bytes.Compare(s.regions[i].Span.Start, key) > 0 })
	if i == 0 {
		return nil
	}
	return &s.regions[i-1]
}

func above(events []mvcc.Version, rev mvcc.Revision) []mvcc.Version {
	for len(events) > 0 && events[0].Mod <= rev {
		events = events[1:]
	}
	return events
}

// within returns the events in span without modifying its argument.
func within(events []mvcc.Version, span mvcc.Span) []mvcc.Version {
	outside := func(v mvcc.Version) bool { return !span.Contains(v.Key) }
	if !slices.ContainsFunc(events, outside) {
		return events
	}
	return slices.DeleteFunc(slices.Clone(events), outside)
}
