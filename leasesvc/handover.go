package leasesvc

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// A new leader estimates each deadline from the lease's record, which is safe but restarts the lease. After a
// transfer, split or merge, the old leader keeps its stopped timers for a while, and the new one fetches them
// and lowers its estimates (L8). Only durations cross the network, so clocks need not agree.

// handoverTimeouts is for how many election timeouts stopped timers are kept, and asked for.
const handoverTimeouts = 10

// Timer is the time of a lease on its way to a new leader.
type Timer struct {
	ID    int64
	Grant uint64
	Left  time.Duration // negative if the lease is overdue
	Idle  time.Duration // how long no leader has been able to renew it
}

// stoppedTimer is a Timer in this node's time.
type stoppedTimer struct {
	id              int64
	grant           uint64
	deadline, since time.Duration
}

// resumed returns the deadline of a timer that runs again from some time. An outage counts against a lease
// for one election timeout at most, because its client could not renew it. A longer one than a planned change
// explains is like an outage of pd (L9).
func (t *stoppedTimer) resumed(at, extend time.Duration) time.Duration {
	outage := at - t.since
	deadline := t.deadline + max(0, outage-extend)
	if outage > 2*extend {
		return max(deadline, at+grace(outage, extend)+extend)
	}
	return deadline
}

// inheritance is what the predecessors of one term have sent. It does not change once pending is 0.
type inheritance struct {
	pending int // predecessors that are still being asked
	timers  map[int64]stoppedTimer
}

func (in *inheritance) open() bool { return in != nil && in.pending > 0 }

// of returns the timer that may replace a lease's estimate.
func (in *inheritance) of(l *lease) (stoppedTimer, bool) {
	if in == nil || !l.estimated {
		return stoppedTimer{}, false
	}
	t, ok := in.timers[l.id]
	return t, ok && t.grant == l.grant
}

// tenure is a term that is led here. It starts at the election, before the term has a home, so a leader that
// is replaced before it has loaded its leases still passes their timers on.
type tenure struct {
	term      uint64
	span      mvcc.Span
	inherited *inheritance // nil if there is none, or all of it has been used
}

// Handover is the stopped timers of some keys. Its methods may be called from any goroutine, without the
// lock that guards the Core.
type Handover struct {
	term      uint64
	span      mvcc.Span
	extend    time.Duration
	began     time.Duration // when the timers started here
	stopped   time.Duration
	keptUntil time.Duration // guarded like the Core
	leases    map[int64]*lease
	inherited *inheritance
	sortOnce  sync.Once
	sorted    []stoppedTimer
}

// Elected starts a term, whose leader asks so many predecessors for their timers. Each ends with Inherited.
func (c *Core) Elected(region pdpb.RegionID, term uint64, span mvcc.Span, predecessors int) {
	t := &tenure{term: term, span: span}
	if predecessors > 0 {
		t.inherited = &inheritance{pending: predecessors, timers: map[int64]stoppedTimer{}}
	}
	c.tenures[region] = t
}

// Resigned ends the term. Its timers are handed over only if that was planned: after a failure, clients may
// have been unable to renew for an unknown time, so leases restart, as in etcd.
func (c *Core) Resigned(region pdpb.RegionID, planned bool, now time.Duration) {
	if t := c.tenures[region]; t != nil && planned {
		var leases map[int64]*lease
		if h := c.homes[region]; h != nil {
			leases = h.leases
		}
		c.handOver(region, t, t.span, leases, now)
	}
	delete(c.tenures, region)
	c.End(region)
}

// Split stops the timers of the end of a region's span, which has become another region.
func (c *Core) Split(region pdpb.RegionID, span mvcc.Span, now time.Duration) {
	t := c.tenures[region]
	if t == nil {
		return
	}
	t.span.End = span.Start
	leases := map[int64]*lease{}
	if h := c.homes[region]; h != nil {
		for id, l := range h.leases {
			if span.Contains(regionpb.LeasePlace(id)) {
				leases[id] = l
			}
		}
		// In a fixed order, because it shapes the queue.
		for _, id := range slices.Sorted(maps.Keys(leases)) {
			c.Changed(region, id, nil, now)
		}
	}
	c.handOver(region, t, span, leases, now)
}

func (c *Core) handOver(region pdpb.RegionID, t *tenure, span mvcc.Span, leases map[int64]*lease, now time.Duration) {
	// The successor may not notice an outage of pd that is going on, so it keeps its estimates (L9).
	if len(leases) == 0 && t.inherited == nil || c.inOutage(now) {
		return
	}
	o := &Handover{
		term: t.term, span: span, extend: c.o.Extend, stopped: now, keptUntil: now + handoverTimeouts*c.o.Extend,
		leases: leases, inherited: t.inherited,
	}
	if h := c.homes[region]; h != nil {
		o.began = h.began
	}
	c.handovers[region] = append(c.handovers[region], o)
}

// Handover returns the timers that a successor asks for. wait says that they are not final yet: the term goes on
// as far as is known here, or is still asking its own predecessors. Otherwise nil means that there are none.
func (c *Core) Handover(p *regionpb.Predecessor) (o *Handover, wait bool) {
	// By the first key: either side may not have applied the latest split, which removes only the end of a span.
	if t := c.tenures[p.Region]; t != nil && t.term == p.Term && t.span.Contains(p.Span.Start) {
		return nil, true
	}
	for _, o := range c.handovers[p.Region] {
		if o.term == p.Term && o.span.Contains(p.Span.Start) {
			if o.inherited.open() {
				return nil, true
			}
			return o, false
		}
	}
	return nil, false
}

// Prune frees the timers that nobody is expected to ask for any more.
func (c *Core) Prune(now time.Duration) {
	for region, list := range c.handovers {
		list = slices.DeleteFunc(list, func(o *Handover) bool { return now >= o.keptUntil })
		if c.handovers[region] = list; len(list) == 0 {
			delete(c.handovers, region)
		}
	}
}

// Page returns the timers of a span among limit that start at a cursor, and the next cursor, or 0 at the end.
func (o *Handover) Page(span mvcc.Span, cursor, limit int, now time.Duration) (page []Timer, next int) {
	o.sortOnce.Do(o.sort)
	rest := o.sorted[min(cursor, len(o.sorted)):]
	if len(rest) > limit {
		rest, next = rest[:limit], cursor+limit
	}
	span = span.Intersect(o.span)
	for _, t := range rest {
		if span.Contains(regionpb.LeasePlace(t.id)) {
			page = append(page, Timer{ID: t.id, Grant: t.grant, Left: t.deadline - now, Idle: now - t.since})
		}
	}
	return page, next
}

func (o *Handover) sort() {
	for _, l := range o.leases {
		deadline := l.deadline
		if t, ok := o.inherited.of(l); ok {
			deadline = min(deadline, t.resumed(o.began, o.extend))
		}
		o.sorted = append(o.sorted, stoppedTimer{l.id, l.grant, deadline, o.stopped})
	}
	if o.inherited != nil {
		for id, t := range o.inherited.timers {
			if o.leases[id] == nil {
				o.sorted = append(o.sorted, t)
			}
		}
	}
	slices.SortFunc(o.sorted, func(a, b stoppedTimer) int { return cmp.Compare(a.id, b.id) })
}

// Inherit takes a page of a predecessor's timers for a term, which may have ended meanwhile.
func (c *Core) Inherit(region pdpb.RegionID, term uint64, page []Timer, now time.Duration) {
	in := c.inheritance(region, term)
	if !in.open() {
		return
	}
	h := c.homes[region]
	for _, t := range page {
		in.timers[t.ID] = stoppedTimer{t.ID, t.Grant, now + t.Left, now - t.Idle}
		if h != nil && h.term == term && h.leases[t.ID] != nil {
			c.resume(h.leases[t.ID], in)
		}
	}
}

// Inherited tells that one predecessor of a term has sent all that it will.
func (c *Core) Inherited(region pdpb.RegionID, term uint64) {
	if in := c.inheritance(region, term); in.open() {
		in.pending--
		c.releaseInheritance(region)
	}
}

func (c *Core) inheritance(region pdpb.RegionID, term uint64) *inheritance {
	if t := c.tenures[region]; t != nil && t.term == term {
		return t.inherited
	}
	for _, o := range c.handovers[region] {
		if o.term == term && o.inherited != nil {
			return o.inherited
		}
	}
	return nil
}

// releaseInheritance frees the inherited timers once every lease has met its own.
func (c *Core) releaseInheritance(region pdpb.RegionID) {
	if t, h := c.tenures[region], c.homes[region]; t != nil && h != nil && h.loaded && !t.inherited.open() {
		t.inherited = nil
	}
}

// resume replaces a lease's estimate by its inherited timer, if it has one.
func (c *Core) resume(l *lease, in *inheritance) {
	t, ok := in.of(l)
	if !ok {
		return
	}
	l.estimated = false
	l.deadline = min(l.deadline, t.resumed(l.group.home.began, c.o.Extend))
	if l.state == alive && l.deadline < l.due {
		l.due = l.deadline
		c.set(l)
	}
}
