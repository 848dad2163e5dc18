package placement

import (
	"slices"

	"braid/pd/pdpb"
)

// A learner member has a replica of every region while every voter does. Once it is promoted, the regions have more
// replicas than they need. These are its spares: it keeps its share of them, instead of receiving that again.

// adoptSpares moves voters to the spares of promoted members, which takes no copy. When no such move is worth making,
// the planner drops the remaining spares.
func adoptSpares(s *scheduler) {
	for _, st := range s.stores {
		if !st.spares || !st.usable() || !s.settled() {
			continue
		}
		for st.receiving < copiesPerStore {
			m, later := bestAdoption(s, st)
			if m.region == nil {
				st.spares = later || st.receiving > 0 // the running moves may yet fail
				break
			}
			s.move(m.region, m.from, st, "promotion")
		}
	}
}

// bestAdoption also reports whether a move is worth making once its region is free for it.
func bestAdoption(s *scheduler, to *storeState) (best replicaMove, later bool) {
	if to.overfull() {
		return best, false
	}
	for _, r := range s.regions {
		if !r.HasRole(to.id, pdpb.Learner) || slices.Contains(r.voters, to) || !r.healthy() || s.now < r.heldUntil {
			continue
		}
		for _, from := range r.voters {
			switch gain := s.gain(&r.amounts, replicaDimensions, from, to); {
			case gain <= best.gain || r.zoneRank(to, from) > r.zoneRank(from, from):
			case s.balanceable(r):
				best = replicaMove{region: r, from: from, to: to, gain: gain}
			default:
				later = true
			}
		}
	}
	return best, later
}

// hasSpares reports whether the scheduler has yet to choose among a promoted member's learner replicas.
func (l *layout) hasSpares(m *pdpb.Member) bool {
	s := l.scheduler
	return s != nil && s.storeByID[m.ID] != nil && s.storeByID[m.ID].spares && !m.Draining
}
