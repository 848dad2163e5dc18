package host

import "time"

const (
	// gcGentleFor lets a collection that is behind the writes return to full speed.
	gcGentleFor    = time.Minute
	gcGentleFactor = 4
	gcGentlePause  = 500 * time.Millisecond
	gcHurriedPause = 20 * time.Millisecond
)

// GCPause returns the pause after a chunk of MVCC GC. All stores collect at the same time, so a burst would delay
// every quorum: a collection takes a fifth of a core, unless it is urgent or has already run for long.
func GCPause(chunk, running time.Duration, urgent bool) time.Duration {
	if urgent || running >= gcGentleFor {
		return min(chunk, gcHurriedPause)
	}
	return min(gcGentleFactor*chunk, gcGentlePause)
}
