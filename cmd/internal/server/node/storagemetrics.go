package node

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/raftstore/wal"
)

// slowReadPoint is the time after which etcd retries a read index request.
const slowReadPoint = 500 * time.Millisecond

func (m *metrics) onWALWrite(took time.Duration) { m.storage.WALWrite.Observe(took.Seconds()) }

func (m *metrics) registerWALEntries(log *wal.Log) {
	opts := prometheus.CounterOpts{Name: "braid_raftstore_wal_entries_total", Help: "Raft entries that this node's replicas appended to the log."}
	m.registry.MustRegister(prometheus.NewCounterFunc(opts, func() float64 { return float64(log.Stats().Entries) }))
}

func (m *metrics) onCommit(total, commit time.Duration) {
	m.storage.Apply.Observe(total.Seconds())
	m.storage.Commit.Observe(commit.Seconds())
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
