package watchsvc

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
)

// Catch-up: a watcher that is behind gets the events of [next, frontier of its group] from the
// window where that reaches back far enough, and else from the state engine, on the goroutine
// that serves its stream. All watchers of the stream in one group share the look. Once a watcher
// has everything up to the frontier it is put into the group's index, under the lock under which
// the frontier moves: nothing is lost or repeated at that seam.

// catchUp makes one step for the watcher that is furthest behind, and those in its group.
func (s *Stream) catchUp(ctx context.Context) error {
	h := s.hub
	h.turnstile.Lock()
	h.mu.Lock()
	h.turnstile.Unlock()
	g := s.mostBehind()
	if g == nil {
		h.mu.Unlock()
		return errNoneBehind
	}
	s.endCompacted(g)
	from, members := s.members(g)
	if len(members) == 0 {
		h.mu.Unlock()
		return nil
	}
	c := newCatchup(&h.o, members, from)
	c.bytesMax = h.streamLimit(c.bytesMax)
	to := g.frontier
	far := to-from >= mvcc.Revision(h.o.ScanRevisions)
	if h.sparseInWindow(c, g) {
		far = true
		c.setReach(h.o.reachMax())
	}
	if !far || !c.prefersHistory(g) {
		inWindow := s.readWindow(c, g)
		if inWindow {
			h.mu.Unlock()
			return nil
		}
	}
	end := min(to, from+c.reach()-1)
	if g.remote() && s.gather(members) {
		h.mu.Unlock()
		return nil
	}
	if far {
		c = c.narrowed()
	}
	h.mu.Unlock()

	// Parking comes first because it is cheap. Thousands of groups may be parked again and again.
	if s.park(g, c.hull, to) {
		return nil
	}
	if parties := s.parties(party{g, members}, from, end); parties != nil {
		return s.readTogether(ctx, parties, from, end, to)
	}
	return s.readAlone(ctx, c, g, end, to)
}

// awaitRead precedes a read of the history. It leaves time to writers, and reserves memory.
func (s *Stream) awaitRead(ctx context.Context, c *catchup) error {
	h := s.hub
	c.bytesMax = h.streamLimit(c.bytesMax)
	if !s.looked.IsZero() && h.o.Rest != nil {
		if err := h.o.Rest(ctx, h.o.Now().Sub(s.looked)); err != nil {
			return err
		}
	}
	if err := s.admit(ctx, c); err != nil {
		return err
	}
	c.bytesMax = h.streamLimit(c.bytesMax) // other streams have read meanwhile
	return nil
}

// noteLook records a read of the history, so that the next one rests if somebody writes.
func (s *Stream) noteLook(began time.Time, written bool) {
	s.looked = time.Time{}
	if written {
		s.looked = began
	}
}

// readHistory adds the events of some spans to c, through a revision or until c is full.
func (s *Stream) readHistory(ctx context.Context, c *catchup, spans []mvcc.Span, end mvcc.Revision) error {
	return s.hub.o.History.Events(ctx, c.whole+1, end, spans, func(v *mvcc.Version) error {
		if !c.add(v, func() *mvccpb.Event { return toProto(cloneVersion(v)) }) {
			return errEnough
		}
		if c.unread {
			return errLeftUnread
		}
		return s.admit(ctx, c)
	})
}

// readAlone makes one step for one group, whose frontier was as given when the step was chosen.
func (s *Stream) readAlone(ctx context.Context, c *catchup, g *group, end, frontier mvcc.Revision) error {
	if err := s.awaitRead(ctx, c); err != nil {
		return err
	}
	h, from, began := s.hub, c.whole+1, s.hub.o.Now()
	err := s.readHistory(ctx, c, []mvcc.Span{c.hull}, end)
	var unreachable *UnreachableError
	switch {
	case errors.As(err, &unreachable):
		return s.parkSilent(c, g, unreachable)
	case errors.Is(err, errLeftUnread):
		s.leaveUnread(c, g)
		return nil
	case errors.Is(err, ErrRevisionTooLarge):
		s.dropRevision(c, g)
		return nil
	case errors.Is(err, errEnough):
		end = c.whole
	case err != nil:
		// Records and versions that disagree at a floor that has just risen are no damage, and what
		// needs them ends here, or was canceled meanwhile.
		h.mu.Lock()
		ended := s.endCompacted(g) || from < h.collectedLocked(g.sources)
		h.mu.Unlock()
		if ended {
			return nil
		}
		return fmt.Errorf("watchsvc: reading history %d..%d: %w", from, end, err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	// The floor is looked at again after the read: it rises before the first removal (C1).
	s.endCompacted(g)
	c.adaptToHistory(end - from + 1)
	s.finish(c, g, end)
	s.noteLook(began, g.frontier > frontier)
	return nil
}

// windowSamples events are enough to tell whether one in windowAdvantage is wanted.
const windowSamples = 4 * windowAdvantage

// sparseInWindow reports whether the watchers would pass over a long stretch of the window and want little of it. It
// counts events, because a few revisions may fill the window. Called with Hub.mu held.
func (h *Hub) sparseInWindow(c *catchup, g *group) bool {
	if len(c.members) > separateMax || g.remote() {
		return false
	}
	h.win.Lock()
	defer h.win.Unlock()
	ahead := func(s *source) []*Event {
		events := eventsAbove(s.events, c.whole)
		return events[:len(events)-len(eventsAbove(events, g.frontier))]
	}
	total := 0
	for _, s := range g.sources {
		total += len(ahead(s))
	}
	// The watchers may read the history one by one, and only the window lets them catch up with steady writes.
	if total < h.o.ScanRevisions*len(c.members) {
		return false
	}
	stride, at, wanted := 1+total/windowSamples, 0, 0
	for _, s := range g.sources {
		events := ahead(s)
		for ; at < len(events); at += stride {
			c.wants.match(events[at].Key, func(*watcher) { wanted += stride })
		}
		at -= len(events)
	}
	return wanted*windowAdvantage < total
}

// readWindow makes the step from the window, if that reaches back far enough. Called with Hub.mu held.
func (s *Stream) readWindow(c *catchup, g *group) bool {
	h := s.hub
	h.win.Lock()
	events, end, ok := h.win.m.Collect(nil, g.sources, c.whole, g.frontier, h.o.BatchRevisions)
	h.win.Unlock()
	if !ok {
		return false
	}
	for _, e := range events {
		if !c.add(&e.Version, e.proto) {
			end = c.whole
			break
		}
	}
	c.adaptToWindow()
	s.finish(c, g, end)
	return true
}

var (
	errEnough = errors.New("enough")
	// errNoneBehind says that no watcher is behind, except those that are parked, paused or gathering.
	errNoneBehind = errors.New("no watcher is behind")
)

func cloneVersion(v *mvcc.Version) *mvcc.Version {
	c := *v
	both := make([]byte, 0, len(v.Key)+len(v.Value))
	both = append(append(both, v.Key...), v.Value...)
	c.Key, c.Value = both[:len(v.Key):len(v.Key)], both[len(v.Key):]
	if len(v.Value) == 0 {
		c.Value = nil
	}
	return &c
}

// mostBehind returns the group of the watcher with the lowest next. Called with Hub.mu held.
func (s *Stream) mostBehind() *group {
	var first *watcher
	for g, sh := range s.lagging {
		w := sh.mostBehind()
		if w != nil && (first == nil || byNext(w, first) < 0) && !s.isParked(g) {
			first = w
		}
	}
	if first == nil {
		return nil
	}
	s.shares[first.group].first = nil // its watchers are about to advance
	return first.group
}

// endCompacted cancels the group's watchers whose history is compacted, and says whether there
// were any. Only watchers that are behind are concerned: one that has everything survives any
// compaction, and a held one until its history is collected. Called with Hub.mu held.
func (s *Stream) endCompacted(g *group) bool {
	floor := s.hub.floorLocked(g.sources)
	var over []*watcher
	for w := range s.lateIn(g) {
		if w.next < floor && (!s.holds(w.held) || w.next < s.hub.collectedLocked(g.sources)) {
			over = append(over, w)
		}
	}
	sortByID(over)
	for _, w := range over {
		// Its id stays taken until the client cancels it, as in etcd.
		s.end(w)
		s.control(Response{ID: w.id, Canceled: true, Compacted: floor, Tag: w.tag})
	}
	return len(over) > 0
}

// members returns the group's watchers that have something to read, and where that begins; those
// that have nothing go live. Called with Hub.mu held.
func (s *Stream) members(g *group) (from mvcc.Revision, members []*watcher) {
	for w := range s.lateIn(g) {
		switch {
		case w.paused:
		case w.next > g.frontier:
			s.goLive(w)
		case !w.gathering():
			if len(members) == 0 || w.next < from {
				from = w.next
			}
			members = append(members, w)
		}
	}
	sortByID(members)
	return from, members
}

// sortByID makes what follows independent of the order in which a map gives its keys.
func sortByID(list []*watcher) {
	slices.SortFunc(list, func(a, b *watcher) int { return cmp.Compare(a.id, b.id) })
}

// goLive puts a watcher that has everything up to its group's frontier into the index. Called with
// Hub.mu held.
func (s *Stream) goLive(w *watcher) {
	s.dropBehind(w)
	w.reach, w.live, w.alone = 0, true, false
	s.hub.settleLocked(w)
}

// finish queues what was found for the watchers that still want it, which is whole through end.
// Called with Hub.mu held.
func (s *Stream) finish(c *catchup, g *group, end mvcc.Revision) {
	for _, w := range c.members {
		if w.group != g || !w.waiting || w.next > end {
			continue
		}
		if b := c.found[w]; b != nil {
			b.close(&s.hub.o)
			for i, r := range b.done {
				last := mvcc.Revision(r.Events[len(r.Events)-1].Kv.ModRevision)
				r.ID, r.Tag, r.prefetchDue, r.held = w.id, w.tag, w.prevKV, w.held
				if w.live {
					r.revisions = countRevisions(r.Events)
				}
				r.Revision = last // W7
				if i == len(b.done)-1 {
					r.Revision = end
				}
				s.control(r)
				s.highest = max(s.highest, last)
			}
		}
		if w.next = end + 1; w.next > g.frontier {
			s.goLive(w)
		}
	}
}

// catchup sorts events of the past into responses. It is pure.
type catchup struct {
	o       *Options
	members []*watcher
	first   *watcher // the member that is furthest behind
	wants   index
	hull    mvcc.Span // of all members
	found   map[*watcher]*backlog
	rev     mvcc.Revision // being added
	whole   mvcc.Revision // everything at or below was added
	full    bool          // no further revision
	unread  bool          // a watcher that accepts fragments has too much of this revision
	bytes   int           // of events, each once
	refs    int           // to them

	revisions int // that had events, wanted or not
	bytesMax  int // at which it is full
	admitted  int // bytes that the stream's Memory has admitted
}

// catchupRefsMax bounds how often one look refers to the events that it found: they are shared, but
// thousands of watchers of one span each have a list of them.
const catchupRefsMax = 1 << 19

// backlog is what was found for one watcher: finished responses, and the revision being added,
// which must not be torn.
type backlog struct {
	done  []Response
	revs  int
	rev   mvcc.Revision
	open  []*mvccpb.Event
	bytes int
}

func newCatchup(o *Options, members []*watcher, from mvcc.Revision) *catchup {
	c := &catchup{o: o, bytesMax: o.ScanBytes, members: members, found: map[*watcher]*backlog{}, rev: from - 1, whole: from - 1}
	c.first = slices.MinFunc(members, byNext)
	c.hull = hullOf(members)
	for _, w := range members {
		c.wants.add(w)
	}
	return c
}

// hullOf returns the least span that covers those of some watchers.
func hullOf(members []*watcher) mvcc.Span {
	hull := members[0].span
	for _, w := range members {
		if bytes.Compare(w.span.Start, hull.Start) < 0 {
			hull.Start = w.span.Start
		}
		if compareEnd(w.span.End, hull.End) > 0 {
			hull.End = w.span.End
		}
	}
	return hull
}

// add takes the next event in order; false when a limit is reached and it was not taken.
func (c *catchup) add(v *mvcc.Version, event func() *mvccpb.Event) bool {
	if v.Mod != c.rev {
		c.whole = v.Mod - 1
		if c.full || c.revisions >= c.o.ScanRevisions {
			return false
		}
		c.rev = v.Mod
		c.revisions++
	}
	if !c.hull.Contains(v.Key) {
		return true
	}
	var pb *mvccpb.Event
	c.wants.match(v.Key, func(w *watcher) {
		if v.Mod < w.next || w.drops(v) {
			return
		}
		if pb == nil {
			pb = event()
			c.bytes += len(v.Key) + len(v.Value) + eventOverheadBytes
		}
		b := c.found[w]
		if b == nil {
			b = &backlog{}
			c.found[w] = b
		}
		if b.rev != v.Mod {
			b.close(c.o)
			b.rev = v.Mod
			b.revs++
		}
		b.open = append(b.open, pb)
		b.bytes += len(v.Key) + len(v.Value) + eventOverheadBytes
		c.refs++
		c.unread = c.unread || w.fragment && b.bytes > unreadScans*c.o.ScanBytes
		c.full = c.full || b.revs >= c.o.BatchRevisions
	})
	c.full = c.full || c.bytes >= c.bytesMax || c.refs >= catchupRefsMax
	return true
}

// close puts the revision that is whole now into the last response, or into a new one when it
// would become too large: a client must be able to receive it (etcd makes one of any size).
func (b *backlog) close(o *Options) {
	if len(b.open) == 0 {
		return
	}
	if n := len(b.done); n == 0 || b.done[n-1].bytes+b.bytes > o.BatchBytes {
		b.done = append(b.done, Response{})
	}
	r := &b.done[len(b.done)-1]
	r.Events = append(r.Events, b.open...)
	r.bytes += b.bytes
	b.open, b.bytes = b.open[:0], 0
}
