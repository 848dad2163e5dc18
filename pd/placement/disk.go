package placement

import (
	"cmp"
	"slices"
)

// Limits of storeState.fullness. A node raises NOSPACE at 0.9 or later.
const (
	diskAccepts  = 0.80 // balancing fills a disk no further
	diskFull     = 0.85 // replicas move away
	diskCritical = 0.88 // not even a repair adds a replica
)

// diskScaleMax is the most that free space is compared with: a small share of a large disk is still plenty.
const diskScaleMax = 50 << 30

func diskFullness(used, capacity float64) float64 {
	if capacity <= 0 {
		return 0
	}
	return max(0, 1-(capacity-used)/min(capacity, diskScaleMax))
}

// DiskIsFilling reports whether the scheduler moves replicas off a disk.
func DiskIsFilling(used, capacity uint64) bool {
	return diskFullness(float64(used), float64(capacity)) > diskFull
}

// fullnessAfter returns the share of the disk or of the quota, whichever is higher, in use after a change of size.
func (st *storeState) fullnessAfter(change float64) float64 {
	share := diskFullness(st.diskUsed+change, st.diskCapacity)
	if st.quota > 0 {
		share = max(share, (st.logicalBytes+change*st.expansion)/st.quota)
	}
	return share
}

// fullness is the most that a store may come to use if it takes so many more bytes. The replicas that are leaving
// still count, because their space comes back late (K2).
func (st *storeState) fullness(more float64) float64 { return st.fullnessAfter(st.diskIncoming + more) }

// overfull reports whether replicas must leave a store. It takes the least that the store may come to use: the
// reported use may include the incoming copies already (K2).
func (st *storeState) overfull() bool { return st.fullnessAfter(-st.diskOutgoing) > diskFull }

// usedShare is fullness as operators know it from df.
func (st *storeState) usedShare() float64 {
	if st.diskCapacity <= 0 {
		return st.fullnessAfter(0)
	}
	return max(st.fullnessAfter(0), st.diskUsed/st.diskCapacity)
}

// diskRule moves large regions off full disks, a few at a time because the space comes back late.
type diskRule struct{ shared }

func (rule *diskRule) run() {
	if !slices.ContainsFunc(rule.stores, func(st *storeState) bool { return st.usable() && st.fullness(0) < diskAccepts }) {
		return
	}
	for _, from := range rule.stores {
		if !from.usable() || !from.overfull() {
			continue
		}
		list := rule.candidates(nil, from, func(r *regionState) bool { return rule.canCopy(r) && r.healthy() && r.sized() })
		slices.SortStableFunc(list, func(a, b *regionState) int { return cmp.Compare(b.bytes, a.bytes) })
		tries := 0 // a region that has nowhere to go must not hide the others
		for _, r := range list {
			if tries == copiesPerStore || !from.overfull() {
				break
			}
			if to := rule.score.target(r, from, diskAccepts); to != nil && rule.canCopy(r) && r.crowding(to, from) <= r.crowding(from, from) {
				rule.ops.move(r, from, to, "disk full")
				tries++
			}
		}
	}
}
