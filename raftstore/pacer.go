package raftstore

import (
	"sync"
	"time"
)

// SaturatedCPU is the share of its processors from which a store counts as limited by them.
const SaturatedCPU = 0.8

const (
	// A WAL sync is slow if it takes both slowSyncMin and slowSyncFactor times the usual.
	slowSyncMin    = 10 * time.Millisecond
	slowSyncFactor = 4
	// The time of a sync includes its thread's wait for a processor. From SaturatedCPU on, that wait alone has been
	// measured at up to 75 ms, so slowSyncSaturated replaces slowSyncMin.
	slowSyncSaturated = 150 * time.Millisecond
	// paceShareMin keeps repair going on a disk that is slow for other reasons.
	paceShareMin  = 1.0 / 8
	paceCutEvery  = 250 * time.Millisecond
	paceRecovery  = time.Minute // from no share to the full rate
	paceIdleAfter = 5 * time.Second
)

// SnapshotPacer lowers a store's snapshot rate while its WAL syncs are slow (K3), because no fixed rate suits every
// disk. The zero value is ready for use from any goroutine.
type SnapshotPacer struct {
	mu     sync.Mutex
	usual  time.Duration // moving average of the syncs without a snapshot
	cpu    float64       // the share of its processors that the store has used lately
	usedAt time.Time
	cutAt  time.Time
	cutTo  float64
}

// ObserveCPU records the share of its processors that the store has used lately.
func (p *SnapshotPacer) ObserveCPU(share float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cpu = share
}

// ObserveSync records a WAL sync that ended at now.
func (p *SnapshotPacer) ObserveSync(now time.Time, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case now.Sub(p.usedAt) > paceIdleAfter:
		p.usual += (took - p.usual) / 16
	case took > p.slowSync() && now.Sub(p.cutAt) >= paceCutEvery:
		p.cutTo, p.cutAt = max(p.shareAt(now)/2, paceShareMin), now
	}
}

// slowSync returns the time above which a sync shows that the disk is slow.
func (p *SnapshotPacer) slowSync() time.Duration {
	if p.cpu >= SaturatedCPU {
		return max(slowSyncSaturated, slowSyncFactor*p.usual)
	}
	return max(slowSyncMin, slowSyncFactor*p.usual)
}

// share records that a snapshot is in progress, and returns the part of the configured rate that it may use.
func (p *SnapshotPacer) share(now time.Time) float64 {
	if p == nil {
		return 1
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.usedAt = now
	return p.shareAt(now)
}

func (p *SnapshotPacer) shareAt(now time.Time) float64 {
	return min(p.cutTo+max(now.Sub(p.cutAt), 0).Seconds()/paceRecovery.Seconds(), 1)
}
