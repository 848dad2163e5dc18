package host

import "time"

const (
	// gcGentleFor lets a collection that is behind the writes return to full speed.
	gcGentleFor    = time.Minute
	gcGentleShare  = 10 // a collection takes one in so many cores
	gcGentlePause  = 500 * time.Millisecond
	gcHurriedShare = 4
	gcHurriedPause = 20 * time.Millisecond
	// gcCPUsMin keeps a node with a small quota from falling behind.
	gcCPUsMin = 2
)

// GCPace paces MVCC GC on a node with so many cores.
type GCPace struct{ CPUs float64 }

// Pause returns the pause after a chunk. All stores collect at the same time, so a burst would delay every quorum: a
// collection takes a tenth of the cores, or a quarter if it is urgent or has already run for long, and at most one.
func (p GCPace) Pause(chunk, running time.Duration, urgent bool) time.Duration {
	share, longest := float64(gcGentleShare), gcGentlePause
	if urgent || running >= gcGentleFor {
		share, longest = gcHurriedShare, gcHurriedPause
	}
	factor := max(share/max(p.CPUs, gcCPUsMin)-1, 0)
	return min(time.Duration(factor*float64(chunk)), longest)
}

// GCPause is GCPace.Pause for two cores.
func GCPause(chunk, running time.Duration, urgent bool) time.Duration {
	return GCPace{CPUs: 2}.Pause(chunk, running, urgent)
}
