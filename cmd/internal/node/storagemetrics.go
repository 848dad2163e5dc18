package node

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/gateway"
	"braid/mvcc"
	"braid/region"
)

// slowReadPoint is the time after which etcd retries a read index request.
const slowReadPoint = 500 * time.Millisecond

func (m *metrics) onWALWrite(took time.Duration) { m.storage.WALWrite.Observe(took.Seconds()) }

func (m *metrics) onCommit(total, commit time.Duration) {
	m.storage.Apply.Observe(total.Seconds())
	m.storage.Commit.Observe(commit.Seconds())
}

func (m *metrics) onGC(st mvcc.GCStats, took time.Duration) {
	m.storage.CompactionMillis.Observe(1000 * took.Seconds())
	m.storage.LastCompaction.SetToCurrentTime()
	m.storage.CompactedKeys.Add(float64(st.Removed))
}

func (m *metrics) onReadPoint(ctx context.Context, took time.Duration, err error) {
	m.readPointTime.Observe(took.Seconds())
	if took > slowReadPoint {
		m.storage.SlowReadIndexes.Inc()
	}
	if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		m.storage.FailedReadIndexes.Inc()
	}
}

// timedImport measures an incoming snapshot.
type timedImport struct {
	region.StateImport
	metrics *gateway.StorageMetrics
	began   time.Time
}

func (i timedImport) Install(position []byte) error {
	i.metrics.SnapshotsInstalling.Inc()
	defer i.metrics.SnapshotsInstalling.Dec()
	defer prometheus.NewTimer(i.metrics.SnapshotInstall).ObserveDuration()
	err := i.StateImport.Install(position)
	i.metrics.SnapshotReceive.Observe(time.Since(i.began).Seconds())
	return err
}
