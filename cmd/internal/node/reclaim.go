package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/diskspace"
	"braid/cmd/internal/task"
	"braid/mvcc"
	"braid/mvcc/engine"
)

const (
	spacePoll = 100 * time.Millisecond
	// spacePatience is below etcdctl's default timeout, so that the operator sees the cause.
	spacePatience = 3 * time.Second
)

type defragRequest struct {
	ctx  context.Context
	run  func(context.Context) error
	done chan error
}

// reclaimLoop returns disk space, one rewrite at a time. Unlike a request handler, it ends before the engine is closed.
func (r *regions) reclaimLoop(dropped <-chan time.Time) {
	n := r.node
	tick := time.NewTicker(n.tuning.reclaimEvery)
	defer tick.Stop()
	var trims diskspace.TrimPolicy
	var lastDrop time.Time
	reclaim := func() error {
		if diskspace.HoldRewrite(time.Since(lastDrop), n.space.engineBytes.Load(), n.space.data.Short()) {
			return nil
		}
		return n.engine.Reclaim(n.tasks.Context())
	}
	for {
		var err error
		select {
		case <-n.tasks.Context().Done():
			return
		case <-dropped:
			lastDrop = time.Now()
			err = reclaim()
		case <-tick.C:
			if s := n.wal.Stats(); trims.Due(int64(s.Bytes), s.DiskBytes, n.engine.LogicalBytes(), n.space.wal.Short()) {
				err = n.trimWAL(n.tasks.Context())
			}
			err = errors.Join(err, reclaim())
		case q := <-r.defrags:
			q.done <- q.run(q.ctx) // a stopping gateway cancels its requests
		}
		if err != nil && n.tasks.Context().Err() == nil {
			n.log.Warn("failed to reclaim disk space", zap.Error(err))
		}
	}
}

func (n *Node) reclaimAll(ctx context.Context) error {
	began := time.Now()
	n.log.Info("defragmenting", zap.Int64("physical-bytes", n.space.Status().Physical))
	err := n.trimWAL(ctx) // first, to make room for the engine's rewrites
	if err == nil {
		err = n.engine.ReclaimAll(ctx)
	}
	n.space.data.Maintain(n.dataSizes())
	n.log.Info("finished defragmenting", zap.Int64("physical-bytes", n.space.Status().Physical), zap.Duration("took", time.Since(began)), zap.Error(err))
	return err
}

// trimWAL flushes, so that the groups can truncate their logs (D6), and then shrinks the files.
func (n *Node) trimWAL(ctx context.Context) error {
	if err := n.engine.Flush(); err != nil {
		return err
	}
	n.regions.Flushed()
	if err := n.store.TrimLogs(ctx); err != nil {
		return err
	}
	return n.wal.Trim(ctx)
}

// defragment returns all disk space that the node no longer needs after a compaction at floor.
func (r *regions) defragment(ctx context.Context, floor mvcc.Revision) error {
	n := r.node
	return n.reclaiming(ctx, func(ctx context.Context) error {
		if n.space.wal.Status().Level == diskspace.Full { // MVCC GC needs space before it frees any
			if err := r.inReclaimLoop(ctx, n.trimWAL); err != nil {
				return err
			}
		}
		if err := r.awaitCollected(ctx, floor); err != nil {
			return err
		}
		return r.inReclaimLoop(ctx, n.reclaimAll)
	})
}

// inReclaimLoop returns when ctx ends, even if run is blocked in the engine.
func (r *regions) inReclaimLoop(ctx context.Context, run func(context.Context) error) error {
	q := defragRequest{ctx, run, make(chan error, 1)}
	select {
	case r.defrags <- q:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-q.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// outOfSpace reports whether a full disk blocks the node's writes.
func (n *Node) outOfSpace() bool {
	now := time.Now()
	return n.space.data.Blocks(now, n.engine.Stalled()) || n.space.wal.Blocks(now, false)
}

// reclaiming runs a client's request to free space, and fails it if the disk is too full for that.
func (n *Node) reclaiming(ctx context.Context, run func(context.Context) error) error {
	defer n.space.data.BeginReclaim()()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	n.tasks.Go(func(context.Context) {
		for unblocked := time.Now(); task.Sleep(ctx, spacePoll) == nil; {
			if !n.outOfSpace() {
				unblocked = time.Now()
			} else if time.Since(unblocked) >= spacePatience {
				cancel(engine.ErrNoRoom)
			}
		}
	})
	err := run(ctx)
	if err != nil && errors.Is(errors.Join(err, context.Cause(ctx)), engine.ErrNoRoom) {
		return fmt.Errorf("%w to remove compacted data on member %s: free or add space outside its data directory, then defragment", engine.ErrNoRoom, n.cfg.Name)
	}
	return err
}
