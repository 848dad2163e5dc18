package placement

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

// usedShare is fullness as operators know it from df.
func (st *storeState) usedShare() float64 {
	if st.diskCapacity <= 0 {
		return st.fullness(0)
	}
	return max(st.fullness(0), (st.diskUsed+st.diskChange)/st.diskCapacity)
}
