package store

import (
	"context"
	"time"

	"braid/cmd/internal/base/task"
	"braid/region/host"
)

const (
	// flushRetry is how often a postponed flush looks at the engine again.
	flushRetry = 100 * time.Millisecond
	// flushDelayMax bounds the wait, because on a full disk no LSM compaction ends the stall, and the moves that free
	// the disk may need the flush. At this pace, level 0 has room for ten minutes of flushes.
	flushDelayMax = 10 * time.Second
)

// flushLoop flushes the engine when a replica asks for it.
func (s *Store) flushLoop(ctx context.Context) {
	if err := flushOnRequest(ctx, s.wakeups[host.TaskFlush], s.cfg.Engine.Stalled, s.cfg.Host.Flush); err != nil {
		s.cfg.Fail(err)
	}
}

// flushOnRequest postpones flushes while the engine is close to a write stall. Each adds a sublevel to LSM level 0
// however little it holds, so the write throttle does not limit them. Merges and moves can wait, and clients cannot.
func flushOnRequest(ctx context.Context, requests <-chan struct{}, stalled func() bool, flush func() error) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-requests:
		}
		for began := time.Now(); stalled() && time.Since(began) < flushDelayMax; {
			if task.Sleep(ctx, flushRetry) != nil {
				return nil
			}
		}
		if err := flush(); err != nil {
			return err
		}
	}
}
