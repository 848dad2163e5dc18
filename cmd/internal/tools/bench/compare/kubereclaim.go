package compare

import (
	"time"

	"braid/cmd/internal/tools/bench"
)

const (
	// collectedShare allows for writes in flight when a compaction's revision was chosen.
	collectedShare = 0.98
	// returnedShareMin is the part of the discarded bytes that shows that a node has had its turn to reclaim. It is low,
	// because a store may keep garbage in proportion to all its data.
	returnedShareMin = 0.4
	// progressShare of the discarded bytes must come back within reclaimQuiet, or the node has finished. That time is
	// longer than the 10 s between Braid's checks for space to return.
	progressShare = 0.03
	reclaimQuiet  = 15 * time.Second
	// reclaimBytesMin is Braid's memtable. Less history may never reach a file.
	reclaimBytesMin = 64 * mib
)

// reclaimWatch tells from a node's metrics when it has finished the work of the last compaction: it has removed the
// versions, returned much of their space, and stopped returning more. etcd returns no space, but reuses it.
type reclaimWatch struct {
	density     float64 // bytes on disk per logical byte, before any compaction
	compactions int
	before      float64 // latest, before the last compaction
	latest      float64 // the disk space that flushes do not account for, which falls by what is reclaimed
	best        float64 // the share returned at the last progress
	collected   bool
	// collectedAt and progressAt are when the versions were seen to be gone, and when the last work was seen.
	collectedAt, progressAt time.Duration
}

func (w *reclaimWatch) finished(s bench.CycleState, n nodeSample) bool {
	if s.Compactions == 0 && n.logical > 0 {
		w.density = n.disk / n.logical
	}
	if s.Compactions != w.compactions {
		*w = reclaimWatch{density: w.density, compactions: s.Compactions, before: w.latest}
	}
	w.latest = n.disk - n.flushed
	if s.Compactions == 0 || n.removed < collectedShare*float64(s.Discarded) {
		return false
	}
	if !w.collected {
		w.collected, w.collectedAt, w.progressAt = true, s.At, s.At
	}
	if !n.hasEngine || s.DiscardedBytes < reclaimBytesMin {
		return true
	}
	returned := (w.before - w.latest) / (w.density * float64(s.DiscardedBytes))
	if returned >= w.best+progressShare {
		w.best, w.progressAt = returned, s.At
	}
	return w.best >= returnedShareMin && s.At-w.progressAt >= reclaimQuiet
}
