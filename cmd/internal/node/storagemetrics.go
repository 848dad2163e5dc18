package node

import (
	"context"
	"errors"
	"time"
)

// slowReadPoint is the time after which etcd retries a read index request.
const slowReadPoint = 500 * time.Millisecond

func (m *metrics) onWALWrite(took time.Duration) { m.storage.WALWrite.Observe(took.Seconds()) }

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
