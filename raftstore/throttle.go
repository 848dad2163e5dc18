package raftstore

import (
	"context"
	"io"
	"time"

	"golang.org/x/time/rate"
)

const (
	snapshotBurstBytes = 256 << 10
	// snapshotsMax bounds the snapshots on their way at one time, in each direction; one too many is refused and
	// tried again by raft. Those of pd do not count.
	snapshotsMax = 2
	// snapshotSlotWait is how long an incoming snapshot waits for a slot. A sender that was refused at once would
	// spend its bandwidth on a new attempt at every heartbeat.
	snapshotSlotWait = time.Second
)

func newSnapshotLimiter(bytesPerSecond int64) *rate.Limiter {
	if bytesPerSecond <= 0 {
		return rate.NewLimiter(rate.Inf, 0)
	}
	return rate.NewLimiter(rate.Limit(bytesPerSecond), snapshotBurstBytes)
}

// throttle limits the rate of a snapshot (K3), and fails it when the replica is removed. pd's are not limited:
// all regions depend on that group.
func (r *replica) throttle(w io.Writer, limit *rate.Limiter) io.Writer {
	if r.urgent {
		limit = newSnapshotLimiter(0)
	}
	return throttledWriter{r.ctx, w, limit}
}

type throttledWriter struct {
	ctx   context.Context
	w     io.Writer
	limit *rate.Limiter
}

func (t throttledWriter) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		n := min(len(b)-written, snapshotBurstBytes)
		err = t.limit.WaitN(t.ctx, n)
		if err == nil {
			n, err = t.w.Write(b[written:][:n])
			written += n
		}
	}
	return written, err
}

// admitSnapshot takes a slot for an incoming snapshot.
func (s *Store) admitSnapshot(r *replica) (release func(), err error) {
	if r.urgent {
		return func() {}, nil
	}
	select {
	case s.in <- struct{}{}:
		return func() { <-s.in }, nil
	case <-time.After(snapshotSlotWait):
		return nil, errBusy
	case <-r.ctx.Done():
		return nil, ErrUnknownGroup
	}
}
