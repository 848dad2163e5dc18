package sim

import (
	"bytes"
	"slices"

	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/host"
	"braid/region/regionpb"
)

// mergeMutants drop the rules of merges.
var mergeMutants = []Mutant{
	{"freezeunflushed", "M5", "merge", []string{"M5"}, nil},
	{"freezeendswithterm", "M5", "mergeleases", []string{"M5"}, nil},
	{"discardmerged", "M6", "merge", []string{"LIVENESS", "has no other replica"}, nil},
	{"mergeunflushed", "M6", "merge", []string{"M6"}, nil},
	{"silentend", "M7", "merge", []string{"M7", "I7"}, nil},
	{"keepregistrations", "M8", "mergeleases", []string{"M8", "L2"}, nil},
	{"frozenleaseterm", "M8", "mergeleases", []string{"M8", "L5"}, nil},
}

// firstAttempt keeps the ids of transactions apart from those that pd gives to merges.
const firstAttempt = 100_000

// endedRegion is a region as it was when a cut merged it into another.
type endedRegion struct {
	pdpb.Descriptor
	cut  pdpb.Cut
	into pdpb.Descriptor
}

// merging varies a cluster whose regions split and merge all the time. A merge needs every replica, so stores are
// away less than elsewhere, and faults are aimed at the merges instead.
func merging(f func(*aim)) aim {
	return elastic(func(a *aim) {
		a.stores, a.replicas, a.members, a.moves = []int{3, 3, 3, 1}, []int{3}, 10, 100
		a.regions, a.splits, a.merges, a.length = 6, 100, 200, 2
		a.crash, a.partition, a.stopClock, a.stalls, a.restart = 6, 2, 0, 3, 60
		f(a)
	})
}

// requestMerge asks for a merge of two random neighbours, or cancels one.
func (w *World) requestMerge() {
	switch via := w.anyStore(); {
	case !via.up || w.table == nil || len(w.regions) < 2:
	case len(w.table.Merges) > 0 && w.chance(15):
		via.request(pdpb.Command{Kind: pdpb.CancelMerge, Merge: pick(w, w.table.Merges)})
	default:
		i := w.rng.IntN(len(w.regions) - 1)
		via.request(pdpb.Command{Kind: pdpb.StartMerge, Merge: pdpb.Merge{Left: w.regions[i].ID, Right: w.regions[i+1].ID}})
	}
}

// frozen is told each freeze once. Sometimes the region's leader changes right then.
func (c *checker) frozen(id pdpb.RegionID) {
	w := c.w
	w.stats.Freezes++
	s := pick(w, w.holders(id))
	if g := s.groups[id]; s.up && g != nil && !w.calm && w.chance(3) {
		g.in.Transfer, g.ready = w.anyPeer(id), true
	}
	w.crashSoon(s, 20)
}

// cutMerges is told the merges of each cut once.
func (c *checker) cutMerges(cut pdpb.Cut, list []order.Merge) {
	w := c.w
	for _, m := range list {
		w.stats.Merges++
		w.event("g%d and g%d merge into %v", m.Left, m.Right, &m.Into)
		i := slices.IndexFunc(w.regions, func(d pdpb.Descriptor) bool { return d.ID == m.Left })
		for _, d := range w.regions[i : i+2] {
			c.checkFrozen(&d, &m.Into)
			w.ended[d.ID] = &endedRegion{d, cut, m.Into}
		}
		w.regions = slices.Replace(slices.Clone(w.regions), i, i+2, m.Into)
		// A store may hear of the merge only after the new region has split or moved.
		switch s, until := pick(w, w.holders(m.Into.ID)), w.stats.Steps+w.rng.IntN(500); w.rng.IntN(10) {
		case 0:
			s.stalls.tasks[host.TaskReconcile] = until
		case 1:
			s.stalls.down = until
			w.crashSoon(s, 1)
		}
	}
}

// checkFrozen checks that a region's log ends with its freeze, which every store of the new region has flushed.
func (c *checker) checkFrozen(d, into *pdpb.Descriptor) {
	attempt, items := pdpb.AttemptID(into.ID), c.newest[d.ID]
	if e := c.txns.prepared[partKey{attempt, d.ID}]; e == nil || e.index != items[len(items)-1].Upto {
		c.w.fail("M5: %v merges, and its last ordered entry is not its freeze", d)
	}
	for _, p := range into.Peers {
		s := c.w.store(p.Store)
		data, _ := s.engine.DurablePosition(uint64(d.ID))
		if pos, err := regionpb.DecodePosition(data); !s.wiped && (err != nil || region.Frozen(&pos) != attempt) {
			c.w.fail("M5: %v merges before store %d has flushed its freeze", d, s.i)
		}
	}
}

// checkMerged checks a store's replicas of regions that a merge has ended or created.
func (c *checker) checkMerged(s *store) {
	w := c.w
	if len(w.ended) == 0 {
		return
	}
	for _, id := range s.ids {
		g := s.groups[id]
		if g.replica == nil || g.g.NeedsState() {
			continue
		}
		d := g.replica.Descriptor()
		if d.Merged() && s.hasDurableState(d.Origin.Region) {
			w.fail("M6: store %d runs %v, and a crash would revive region %d", s.i, d.String(), d.Origin.Region)
		}
		if d.Merged() && w.stats.Steps%16 == 0 {
			c.checkRegistrations(s, id)
		}
		e := w.ended[id]
		if e == nil {
			continue
		}
		if _, err := g.replica.TryRead(&regionpb.ReadRequest{Cut: e.cut + 1, Span: d.Span}); err == nil {
			w.fail("M7: store %d serves %v after cut %d, which ended it", s.i, d.String(), e.cut)
		}
		if term := g.g.Status().Term; g.leading && s.leases.Leads(id) && term > e.into.StartTerm {
			w.fail("M8: store %d times the leases of region %d in term %d, which %v may use too", s.i, id, term, &e.into)
		}
	}
}

// checkRegistrations checks that the end of a lease would delete each of a region's registrations.
func (c *checker) checkRegistrations(s *store, id pdpb.RegionID) {
	data, _ := s.engine.Position(uint64(id))
	pos, err := regionpb.DecodePosition(data)
	s.must(err)
	span := pos.Descriptor.Span
	s.must(s.engine.Records(mvcc.RecordRegistered, span, func(k mvcc.RecordKey, _ []byte) bool {
		if !bytes.Equal(k.At, span.Start) || span.Contains(regionpb.LeasePlace(k.ID)) {
			c.w.fail("M8: store %d has registration %v in %v, which would outlive its lease", s.i, k, &pos.Descriptor)
		}
		return true
	}))
}
