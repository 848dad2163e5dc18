package placement

import (
	"cmp"
	"slices"

	"braid/internal/raftid"
)

// This file says which regions and stores can take part in a move or a transfer. All rules share these conditions.

// healthy reports whether all voters run. Only a repair moves a replica of a region that is not.
func (r *regionState) healthy() bool {
	return !slices.ContainsFunc(r.voters, func(st *storeState) bool { return !st.fresh })
}

// canCopy reports whether a move of a region can start now.
func (s *statistics) canCopy(r *regionState) bool {
	return r.free() && r.leader.sending < copiesPerStore
}

// accepts reports whether a store can take a replica and stay below a share of its disk.
func (s *statistics) accepts(st *storeState, r *regionState, diskMax float64) bool {
	return st.usable() && s.tick >= st.avoidUntil && !slices.Contains(r.voters, st) && st.fullness(float64(r.bytes)) < diskMax
}

// target returns the best store for the replica on from, or nil. It may have no budget left: waiting for it is
// cheaper than a copy to the wrong zone.
func (sc *scorer) target(r *regionState, from *storeState, diskMax float64) (best *storeState) {
	var bestRank, bestStrangers int
	var bestScore float64
	for _, st := range sc.stores {
		if !sc.accepts(st, r, diskMax) {
			continue
		}
		filling := st.fullness(float64(r.bytes)) >= diskAccepts
		rank := 8*r.crowding(st, from) + 4*boolToInt(filling) + 2*boolToInt(st.inMinorZone) + boolToInt(st.receiving >= copiesPerStore)
		if best != nil && rank > bestRank {
			continue
		}
		strangers := len(r.voters) + 1 // worse than any store with room
		if sc.partners.preferred && r != &sc.pd && sc.hasRoom(st, r) {
			strangers = sc.partners.strangers(st, r.voters, from)
		}
		score := sc.deviation(st, replicaLoad) + sc.deviation(st, replicaBytes)
		if best == nil || cmp.Or(rank-bestRank, strangers-bestStrangers, cmp.Compare(score, bestScore)) < 0 {
			best, bestRank, bestStrangers, bestScore = st, rank, strangers, score
		}
	}
	return best
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// targetScansMax bounds the searches over all stores that one rule makes in a tick.
const targetScansMax = 1024

// eachMovable calls try with the placement group and the regions that can start a move, until it has searched for
// targetScansMax targets. Each tick begins elsewhere, so that regions without a target do not hide the others.
func (s *statistics) eachMovable(try func(*regionState) (searched bool)) {
	if s.canCopy(&s.pd) {
		try(&s.pd)
	}
	for i, scans := 0, 0; i < len(s.regions) && scans < targetScansMax; i++ {
		if r := s.regions[(s.tick*targetScansMax+i)%len(s.regions)]; s.canCopy(r) && try(r) {
			scans++
		}
	}
}

func (s *statistics) canLead(st *storeState) bool {
	return st.standing.isNormal(s.now) && st.usable()
}

// canRelieve reports whether balancing may give one store's leadership to another.
func (s *statistics) canRelieve(from, to *storeState) bool {
	return to != from && s.canLead(to) && !to.tooBusyFor(from)
}

// balancingWaitsFor says what comes before the balancing of replicas, or returns "". Until that is done the stores'
// shares are not final, so a replica that moved now might have to move again. Under pressure that is the
// lesser cost: members join a saturated cluster slowly, and waiting for the last would put off all relief.
func (s *statistics) balancingWaitsFor() string {
	if s.grownTick != 0 && s.tick-s.grownTick < joinTicks && !s.pressed {
		return "further new members"
	}
	if slices.ContainsFunc(s.stores, func(st *storeState) bool { return st.spares && st.staying }) {
		return "a promoted learner's replicas"
	}
	want := s.votersWanted(raftid.FirstRegion)
	for _, r := range s.regions {
		kept := 0
		for _, st := range r.voters {
			kept += boolToInt(st.staying && !st.lost)
		}
		// A region that cannot get its replica holds up nothing. Balancing may be what makes room for it.
		if kept < want && r.leader != nil && slices.ContainsFunc(s.stores, func(st *storeState) bool { return s.accepts(st, r, diskCritical) }) {
			return "regions that need a new replica"
		}
	}
	return ""
}
