package placement

import "braid/internal/raftid"

const (
	// fullCopyBytes take half a second at the default snapshot rate. The steps around a smaller copy take longer than
	// its data.
	fullCopyBytes = 32 << 20
	// copyWeightMin bounds the copies of empty regions, each of which still costs a flush and several Raft entries.
	copyWeightMin = 1.0 / 8
)

// copyWeight is how much a copy of the region takes of a store's budget (K3). A region of unknown size counts in full.
func (r *regionState) copyWeight() float64 {
	if r.Descriptor == nil || r.ID == raftid.PDGroup || !r.sized() {
		return 1
	}
	return min(1, max(copyWeightMin, float64(r.bytes)/fullCopyBytes))
}

// copyWeight is that of a group, or 1 without a scheduler.
func (l *layout) copyWeight(group raftid.GroupID) float64 {
	if s := l.scheduler; s != nil && s.regionByID[group] != nil {
		return s.regionByID[group].copyWeight()
	}
	return 1
}
