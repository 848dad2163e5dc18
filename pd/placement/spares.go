package placement

import (
	"slices"

	"braid/pd/pdpb"
)

// spareRule lets a promoted member keep its share of the replicas that it has, instead of receiving them again.
//
// A learner member has a replica of every region while every voter does. Once it is promoted, the regions have more
// replicas than they need, and the member's are called spares. The rule moves voters to them, which takes no copy. When
// no such move is worth making, it clears storeState.spares, and the planner drops the rest.
type spareRule struct{ shared }

// track marks the stores that have spares.
func (rule *spareRule) track() {
	for i, st := range rule.stores {
		learner := rule.dir.Cluster.Members[i].State == pdpb.MemberLearner
		st.spares = learner || st.spares && st.staying && st.alive && !rule.paused()
	}
}

func (rule *spareRule) run() {
	for _, st := range rule.stores {
		if !st.spares || !st.usable() || !rule.settled() {
			continue
		}
		for st.receiving < copiesPerStore {
			m, later := rule.bestAdoption(st)
			if m.region == nil {
				st.spares = later || st.receiving > 0 // the running moves may yet fail
				break
			}
			rule.ops.move(m.region, m.from, st, "promotion")
		}
	}
}

// bestAdoption also reports whether a move is worth making once its region is free for it.
func (rule *spareRule) bestAdoption(to *storeState) (best replicaMove, later bool) {
	if to.overfull() {
		return best, false
	}
	for _, r := range rule.regions {
		if !r.HasRole(to.id, pdpb.Learner) || slices.Contains(r.voters, to) || !r.healthy() || rule.now < r.heldUntil {
			continue
		}
		for _, from := range r.voters {
			switch gain := rule.score.gain(&r.amounts, replicaDimensions, from, to); {
			case gain <= best.gain || r.zoneRank(to, from) > r.zoneRank(from, from):
			case rule.balanceable(r):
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
