package placement

import (
	"slices"
	"time"
)

// RepairDue returns how long it is until every group with a voter that is down may be repaired, as of the last tick.
// It returns false if no such repair will begin, as when no other store could take the replicas. While no voter
// is known to be down, it returns the whole delay, which is right for one that has failed since that tick.
func (m *Memory) RepairDue() (wait time.Duration, planned bool) {
	s := m.scheduler
	if s == nil || s.policy.RepairAfter == 0 || s.dir == nil || s.dir.Cluster.Paused {
		return 0, false
	}
	anyDown := false
	for _, r := range append([]*regionState{&s.pd}, s.regions...) {
		if r.Descriptor == nil {
			continue
		}
		voters := r.Voters()
		hasTarget := func(st *storeState) bool { return st.staying && st.alive && !slices.Contains(voters, st.id) }
		for _, id := range voters {
			st := s.storeByID[id]
			if st == nil || st.alive {
				continue
			}
			anyDown = true
			if !slices.ContainsFunc(s.stores, hasTarget) {
				continue
			}
			planned = true
			if !st.lost && st.staying {
				wait = max(wait, st.aliveAt+s.policy.RepairAfter-s.now)
			}
		}
	}
	if !anyDown {
		return s.policy.RepairAfter, true
	}
	return wait, planned
}
