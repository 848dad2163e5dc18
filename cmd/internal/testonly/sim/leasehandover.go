package sim

import (
	"slices"
	"time"

	"braid/leasesvc"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/host"
	"braid/region/regionpb"
)

// leaseTerm names a term of a region.
type leaseTerm struct {
	region pdpb.RegionID
	term   uint64
}

// timerFetch is a new leader's request for the timers of one predecessor.
type timerFetch struct {
	store  int
	life   uint64
	to     leaseTerm
	from   regionpb.Predecessor
	cursor int
	over   bool
	whole  bool // no fault has cut it short
}

// handedTimer is a lease's timer when a planned change stopped it, in the onlookers' time.
type handedTimer struct {
	from         leaseTerm
	store        int
	life         uint64
	deadline, at time.Duration
}

type handoverState struct {
	fetches []*timerFetch
	leading map[storeRegion]*ledTerm
}

type storeRegion struct {
	store  int
	region pdpb.RegionID
}

type ledTerm struct {
	term     uint64
	fetches  []*timerFetch
	extended map[*lease]bool // by a renewal or an outage of pd in this term
}

// feedHandovers makes a replica tell the store's core of its elections, resignations and splits.
func (s *store) feedHandovers(id pdpb.RegionID, o *host.Observer) {
	key := storeRegion{s.i, id}
	o.Elected = func(term uint64, span mvcc.Span, from []regionpb.Predecessor) {
		s.leases.Elected(id, term, span, len(from))
		state, led := &s.w.check.leases.handovers, &ledTerm{term: term, extended: map[*lease]bool{}}
		for _, p := range from {
			led.fetches = append(led.fetches, &timerFetch{store: s.i, life: s.life, to: leaseTerm{id, term}, from: p})
		}
		if state.leading == nil {
			state.leading = map[storeRegion]*ledTerm{}
		}
		state.fetches, state.leading[key] = append(state.fetches, led.fetches...), led
	}
	o.Resigned = func(planned bool) {
		if planned {
			s.noteHanded(id, mvcc.Span{})
		}
		s.leases.Resigned(id, planned, s.leaseTime())
	}
	o.LeasesSplit = func(span mvcc.Span) {
		s.noteHanded(id, span)
		s.leases.Split(id, span, s.leaseTime())
	}
}

// deadline returns when a store's timer of a lease runs out, in the onlookers' time.
func (s *store) deadline(id pdpb.RegionID, l *lease) (time.Duration, bool) {
	deadline, ok := s.leases.Deadline(id, l.id)
	return deadline - s.origin, ok && !l.gone && s.leases.Grant(id, l.id) == l.grant
}

// noteHanded records the deadlines that bound those of the next leader.
func (s *store) noteHanded(id pdpb.RegionID, span mvcc.Span) {
	state := &s.w.check.leases
	for _, l := range state.all {
		if deadline, ok := s.deadline(id, l); ok && span.Contains(regionpb.LeasePlace(l.id)) && !s.probeOverdue() {
			from := leaseTerm{id, state.handovers.leading[storeRegion{s.i, id}].term}
			l.handed = &handedTimer{from: from, store: s.i, life: s.life, deadline: deadline, at: s.w.leaseTime()}
		}
	}
}

// noteExtended exempts a lease from its predecessor's deadline. The predecessor may stop its timer only later, if it
// is slow to apply a split or merge.
func (s *store) noteExtended(id pdpb.RegionID, l *lease) {
	if _, ok := s.deadline(id, l); ok {
		s.w.check.leases.handovers.leading[storeRegion{s.i, id}].extended[l] = true
	}
}

// stepHandovers moves some pages of timers to a store, and checks the result.
func (w *World) stepHandovers(s *store) {
	state := &w.check.leases.handovers
	s.leases.Prune(s.leaseTime())
	state.fetches = slices.DeleteFunc(state.fetches, func(f *timerFetch) bool {
		if f.store != s.i {
			return false
		}
		if f.life == s.life && (w.calm || w.chance(4)) {
			w.fetchTimers(s, f)
		}
		return f.over || f.life != s.life
	})
	for _, l := range w.check.leases.all {
		if l.handed != nil && !l.gone {
			w.checkHanded(s, l)
		}
	}
}

func (w *World) fetchTimers(s *store, f *timerFetch) {
	i := slices.IndexFunc(w.stores, func(o *store) bool { return o.id == f.from.Store })
	if i >= 0 && w.stores[i].up && w.connected(s.i, i) {
		old := w.stores[i]
		timers, wait := old.leases.Handover(&f.from)
		if wait {
			return
		}
		if timers != nil {
			var page []leasesvc.Timer
			page, f.cursor = timers.Page(f.from.Span, f.cursor, 2, old.leaseTime())
			w.event("s%d: inherits %v from region %d, term %d", s.i, page, f.from.Region, f.from.Term)
			if s.leases.Inherit(f.to.region, f.to.term, page, s.leaseTime()); f.cursor != 0 {
				return
			}
		}
		f.whole = true
	}
	f.over = true
	s.leases.Inherited(f.to.region, f.to.term)
}

// checkHanded checks the upper bound of L8: a planned change adds no time to a lease, unless it left the lease
// without a leader for more than an election timeout. So repeated changes add none either.
func (w *World) checkHanded(s *store, l *lease) {
	was, home := l.handed, w.check.homeOf(l.id)
	led := w.check.leases.handovers.leading[storeRegion{s.i, home}]
	deadline, ok := s.deadline(home, l)
	if !ok || led == nil || !slices.ContainsFunc(led.fetches, func(f *timerFetch) bool {
		return f.whole && was.from == leaseTerm{f.from.Region, f.from.Term} && f.from.Span.Contains(regionpb.LeasePlace(l.id))
	}) {
		return
	}
	if l.handed = nil; led.extended[l] {
		return
	}
	outage := w.leaseTime() - was.at
	if w.stores[was.store].life != was.life || outage > 2*leaseExtend {
		return // the timers may be lost
	}
	if limit := was.deadline + max(0, outage-leaseExtend); deadline > limit {
		w.fail("L8: store %d extends lease %d by %v after region %d, term %d", s.i, l.id, deadline-was.deadline, was.from.region, was.from.term)
	}
}
