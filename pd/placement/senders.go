package placement

import "slices"

// spreadSenders shares the copies of a repair among the surviving voters, by transferring leadership: only leaders
// send snapshots. The regions that a lost store had often have the same few survivors.
func (rule *repairRule) spreadSenders() {
	spare := slices.DeleteFunc(rule.usableStores(), func(st *storeState) bool { return st.fullness(0) >= diskCritical })
	backlog := map[*storeState]float64{}
	var waiting []*regionState
	for _, r := range rule.regions {
		lost := slices.ContainsFunc(r.voters, func(st *storeState) bool { return st.lost })
		if !lost || r.leader == nil || !slices.ContainsFunc(spare, func(st *storeState) bool { return rule.accepts(st, r, diskCritical) }) {
			continue
		}
		rule.waiting[r] = true
		backlog[r.leader] += r.amounts[replicaBytes]
		waiting = append(waiting, r)
	}
	for _, r := range waiting {
		if !rule.ops.canTransfer(r) {
			continue
		}
		to, size := r.leader, r.amounts[replicaBytes]
		for _, st := range r.voters {
			if rule.canRelieve(r.leader, st) && backlog[st] < backlog[to] {
				to = st
			}
		}
		// A smaller difference would be gone by the time that the transfer is done.
		if backlog[r.leader]-backlog[to] >= 2*size {
			backlog[r.leader] -= size
			backlog[to] += size
			rule.ops.transfer(r, to, reasonRepair)
		}
	}
}
