package store

import (
	"sync/atomic"
	"time"

	"braid/pd/pdpb/statspb"
)

// backlogBytes is how much must wait for a disk or a link before its bandwidth, and not its latency, counts as the
// limit. One client that writes a few KiB at a time keeps the WAL syncing all the time, and no placement would help it.
// With 64 KiB, it takes some dozens of such clients at once.
const backlogBytes = 64 << 10

// DiskMeter adds up the time in which the WAL works off a backlog. The zero value is ready for use from any goroutine.
type DiskMeter struct{ busy atomic.Int64 }

// ObserveSync records a WAL sync.
func (m *DiskMeter) ObserveSync(took time.Duration, bytes int) {
	if bytes >= backlogBytes {
		m.busy.Add(int64(took))
	}
}

func (m *DiskMeter) take() time.Duration { return time.Duration(m.busy.Swap(0)) }

// reportUtilization adds the use of the disk, the links and the workers in the elapsed time (K16).
func reportUtilization(stats *statspb.StoreStats, cfg *Config, elapsed time.Duration) {
	stats.DiskBusy = float32(cfg.DiskMeter.take().Seconds() / elapsed.Seconds())
	if cfg.Engine.Stalled() {
		// Neither the WAL nor a worker waits for flushes and LSM compactions. The scheduler averages these samples.
		stats.DiskBusy = 1
	}
	for _, path := range cfg.Network.Paths() {
		stats.LinkBusy = max(stats.LinkBusy, min(1, float32(path.BacklogBytes)/backlogBytes))
	}
	region, worked := cfg.Raft.TakeBusiest()
	stats.BusiestRegion = uint64(region)
	stats.WorkerBusy = float32(worked.Seconds() / elapsed.Seconds())
}
