package host

import (
	"math"
	"time"
)

const (
	// gcDoubleEvery makes the share follow the backlog, whatever its cause: the rate of writes, or a busy machine.
	gcDoubleEvery  = 15 * time.Second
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
// collection begins with a tenth of the cores, or at least a quarter if it is urgent. The share then doubles
// with the time for which MVCC GC has been running without a rest, up to one core.
func (p GCPace) Pause(chunk, running time.Duration, urgent bool) time.Duration {
	share, longest := gcGentleShare/math.Exp2(float64(running)/float64(gcDoubleEvery)), gcGentlePause
	if urgent {
		share, longest = min(share, gcHurriedShare), gcHurriedPause
	}
	factor := max(share/max(p.CPUs, gcCPUsMin)-1, 0)
	return min(time.Duration(factor*float64(chunk)), longest)
}
