package placement

import (
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

const reasonRepair = "repair"

// repairRule replaces the replicas of lost stores, first in groups that have lost several. The old replica is removed
// only once the new one votes, and the store remains a member.
type repairRule struct {
	shared
	// waiting has the regions that could be repaired in this tick, but whose turn has not come.
	waiting map[*regionState]bool
}

func (rule *repairRule) track() { clear(rule.waiting) }

func (rule *repairRule) run() {
	lostStores := 0
	for _, st := range rule.stores {
		lostStores += boolToInt(st.lost)
	}
	for atLeast := min(lostStores, 2); atLeast > 0; atLeast-- {
		rule.eachMovable(func(r *regionState) bool {
			var from *storeState
			lost := 0
			for _, st := range r.voters {
				if st.lost {
					from, lost = st, lost+1
				}
			}
			if lost >= atLeast {
				rule.ops.move(r, from, rule.score.target(r, from, diskCritical), reasonRepair)
			}
			return lost >= atLeast
		})
	}
	if lostStores > 0 {
		rule.spreadSenders()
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
