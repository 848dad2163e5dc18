package placement

import (
	"cmp"
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

const reasonRepair = "repair"

// healthy reports whether all voters run. Only a repair moves a replica of a region that is not.
func (r *regionState) healthy() bool {
	return !slices.ContainsFunc(r.voters, func(st *storeState) bool { return !st.fresh })
}

// canCopy reports whether a move of a region can start now.
func (s *scheduler) canCopy(r *regionState) bool {
	return r.free() && r.leader.sending < copiesPerStore
}

// accepts reports whether a store can take a replica and stay below a share of its disk.
func (s *scheduler) accepts(st *storeState, r *regionState, diskMax float64) bool {
	return st.usable() && s.tick >= st.avoidUntil && !slices.Contains(r.voters, st) && st.fullness(float64(r.bytes)) < diskMax
}

// targetScansMax bounds the searches over all stores that one rule makes in a tick.
const targetScansMax = 1024

// target returns the best store for the replica on from, or nil. It may have no budget left: waiting for it is
// cheaper than a copy to the wrong zone.
func (s *scheduler) target(r *regionState, from *storeState, diskMax float64) (best *storeState) {
	var bestRank, bestStrangers int
	var bestScore float64
	for _, st := range s.stores {
		if !s.accepts(st, r, diskMax) {
			continue
		}
		filling := st.fullness(float64(r.bytes)) >= diskAccepts
		rank := 8*r.crowding(st, from) + 4*boolToInt(filling) + 2*boolToInt(st.inMinorZone) + boolToInt(st.receiving >= copiesPerStore)
		if best != nil && rank > bestRank {
			continue
		}
		strangers := len(r.voters) + 1 // worse than any store with room
		if s.partners.preferred && r != &s.pd && s.hasRoom(st, r) {
			strangers = s.partners.strangers(st, r.voters, from)
		}
		score := s.deviation(st, replicaLoad) + s.deviation(st, replicaBytes)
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

func (s *scheduler) move(r *regionState, from, to *storeState, reason string) {
	if to == nil || to.receiving >= copiesPerStore {
		return
	}
	if r != &s.pd {
		from.addShared(r.voters, from, -1)
		to.addShared(r.voters, from, 1)
	}
	s.start(r, Operator{Kind: MoveReplica, from: from, to: to, Reason: reason})
}

// eachMovable calls try with the placement group and the regions that can start a move, until it has searched for
// targetScansMax targets. Each tick begins elsewhere, so that regions without a target do not hide the others.
func (s *scheduler) eachMovable(try func(*regionState) (searched bool)) {
	if s.canCopy(&s.pd) {
		try(&s.pd)
	}
	for i, scans := 0, 0; i < len(s.regions) && scans < targetScansMax; i++ {
		if r := s.regions[(s.tick*targetScansMax+i)%len(s.regions)]; s.canCopy(r) && try(r) {
			scans++
		}
	}
}

// cancelStuckMoves cancels requested moves whose target stays down, because a region with a requested move is
// neither repaired nor split. A move whose target already votes finishes without it.
func (s *scheduler) cancelStuckMoves() {
	for _, m := range s.dir.Cluster.Moves {
		to := s.storeByID[m.To]
		if to == nil || slices.Contains(s.region(m.Group).voters, to) {
			continue
		}
		if to.lost || s.now-to.aliveAt >= stallTicks*s.policy.Interval {
			s.round.Commands = append(s.round.Commands, pdpb.Command{Kind: pdpb.CancelMove, Move: m})
		}
	}
}

// repair replaces the replicas of lost stores, first in groups that have lost several. The old replica is removed
// only once the new one votes, and the store remains a member.
func (s *scheduler) repair() {
	lostStores := 0
	for _, st := range s.stores {
		lostStores += boolToInt(st.lost)
	}
	for atLeast := min(lostStores, 2); atLeast > 0; atLeast-- {
		s.eachMovable(func(r *regionState) bool {
			var from *storeState
			lost := 0
			for _, st := range r.voters {
				if st.lost {
					from, lost = st, lost+1
				}
			}
			if lost >= atLeast {
				s.move(r, from, s.target(r, from, diskCritical), reasonRepair)
			}
			return lost >= atLeast
		})
	}
	if lostStores > 0 {
		s.spreadSenders()
	}
}

// lostVoter returns a voter whose repair is due, or zero.
func (l *layout) lostVoter(g *pdpb.Descriptor) raftid.StoreID {
	s := l.scheduler
	if s == nil || s.paused() {
		return 0
	}
	for _, store := range g.Voters() {
		if st := s.storeByID[store]; st != nil && st.lost && !l.alive[store] {
			return store
		}
	}
	return 0
}

// relieveDisks moves large regions off full disks, a few at a time because the space comes back late.
func (s *scheduler) relieveDisks() {
	if !slices.ContainsFunc(s.stores, func(st *storeState) bool { return st.usable() && st.fullness(0) < diskAccepts }) {
		return
	}
	for _, from := range s.stores {
		if !from.usable() || !from.overfull() {
			continue
		}
		list := s.candidates(nil, from, func(r *regionState) bool { return s.canCopy(r) && r.healthy() && r.sized() })
		slices.SortStableFunc(list, func(a, b *regionState) int { return cmp.Compare(b.bytes, a.bytes) })
		tries := 0 // a region that has nowhere to go must not hide the others
		for _, r := range list {
			if tries == copiesPerStore || !from.overfull() {
				break
			}
			if to := s.target(r, from, diskAccepts); to != nil && s.canCopy(r) && r.crowding(to, from) <= r.crowding(from, from) {
				s.move(r, from, to, "disk full")
				tries++
			}
		}
	}
}
