package node

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/diskspace"
)

type defragRequest struct {
	ctx  context.Context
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
		return n.engine.Reclaim(n.ctx)
	}
	for {
		var err error
		select {
		case <-n.ctx.Done():
			return
		case <-dropped:
			lastDrop = time.Now()
			err = reclaim()
		case <-tick.C:
			if s := n.wal.Stats(); trims.Due(int64(s.Bytes), s.DiskBytes, n.engine.LogicalBytes(), n.space.wal.Short()) {
				err = n.trimWAL(n.ctx)
			}
			err = errors.Join(err, reclaim())
		case q := <-r.defrags:
			q.done <- n.reclaimAll(q.ctx) // a stopping gateway cancels its requests
		}
		if err != nil && n.ctx.Err() == nil {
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

// defragment returns all disk space that the node no longer needs.
func (r *regions) defragment(ctx context.Context) error {
	q := defragRequest{ctx, make(chan error, 1)}
	select {
	case r.defrags <- q:
		return <-q.done
	case <-ctx.Done():
		return ctx.Err()
	}
}
