package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/base/task"
	"braid/mvcc"
	"braid/mvcc/engine"
)

const (
	spacePoll = 100 * time.Millisecond
	// spacePatience is below etcdctl's default timeout, so that the operator sees the cause.
	spacePatience = 3 * time.Second
	// progressLogEvery shows an operator whose client has timed out that the work goes on.
	progressLogEvery = 10 * time.Second
)

type reclaimRequest struct {
	ctx  context.Context
	run  func(context.Context) error
	done chan error
}

// reclaimLoop returns disk space, one rewrite at a time. Unlike a request handler, it ends before the engine is closed.
func (c *Collector) reclaimLoop(ctx context.Context, dropped <-chan time.Time) {
	tick := time.NewTicker(c.cfg.ReclaimEvery)
	defer tick.Stop()
	// Reads are slow until this ticks, whereas space can wait.
	skipped := time.NewTicker(c.cfg.CollectEvery)
	defer skipped.Stop()
	separator := separator{cfg: c.cfg}
	separate := time.NewTimer(c.cfg.CollectEvery)
	defer separate.Stop()
	var trims diskspace.TrimPolicy
	var lastDrop time.Time
	reclaim := func() error {
		if diskspace.HoldRewrite(time.Since(lastDrop), c.cfg.Space.engineBytes.Load(), c.cfg.Space.Data.Short()) {
			return nil
		}
		return c.cfg.Engine.Reclaimer.Reclaim(ctx)
	}
	for {
		var err error
		select {
		case <-ctx.Done():
			return
		case <-dropped:
			lastDrop = time.Now()
			// A start flushes the WAL into the reserve. Deletions are refused until the WAL gives that space back.
			if c.cfg.Space.WAL.Status().Level == diskspace.Full {
				err = c.trimWAL(ctx)
			}
			err = errors.Join(err, reclaim())
		case <-tick.C:
			if s := c.cfg.WAL.Stats(); trims.Due(int64(s.Bytes), s.DiskBytes, c.cfg.Engine.LogicalBytes(), c.cfg.Space.WAL.Short()) {
				err = c.trimWAL(ctx)
			}
			err = errors.Join(err, reclaim())
		case <-skipped.C:
			err = c.cfg.Engine.Reclaimer.CompactSkipped(ctx)
		case <-separate.C:
			separate.Reset(separator.step(ctx))
		case q := <-c.reclaims:
			q.done <- q.run(q.ctx)
		}
		if err != nil && ctx.Err() == nil {
			c.cfg.Logger.Warn("failed to reclaim disk space", zap.Error(err))
		}
	}
}

func (c *Collector) reclaimAll(ctx context.Context) error {
	err := c.trimWAL(ctx) // first, to make room for the engine's rewrites
	if err == nil {
		err = c.cfg.Engine.Reclaimer.ReclaimAll(ctx)
	}
	c.cfg.Space.Data.Maintain(c.disk.sizes())
	return err
}

// trimWAL flushes, so that the groups can truncate their logs (D6), and then shrinks the files.
func (c *Collector) trimWAL(ctx context.Context) error {
	if err := errors.Join(c.cfg.Engine.PrepareFlush(), c.cfg.Engine.Flush()); err != nil {
		return err
	}
	c.cfg.Host.Flushed()
	if err := c.cfg.Raft.TrimLogs(ctx); err != nil {
		return err
	}
	return c.cfg.WAL.Trim(ctx)
}

// defragment returns all disk space that the node no longer needs after a compaction at floor.
func (c *Collector) defragment(ctx context.Context, floor mvcc.Revision) error {
	log, began := c.cfg.Logger, time.Now()
	log.Info("defragmenting", zap.Int64("compact-revision", int64(floor)), zap.Int64("physical-bytes", c.cfg.Space.Status().Physical))
	var collecting time.Duration
	err := c.reclaiming(ctx, func(ctx context.Context) error {
		if err := c.withProgress(ctx, "MVCC GC", func() error { return c.collectForDefrag(ctx, floor) }); err != nil {
			return err
		}
		collecting = time.Since(began)
		return c.withProgress(ctx, "rewriting files", func() error { return c.inReclaimLoop(ctx, c.reclaimAll) })
	})
	log.Info("finished defragmenting", zap.Int64("physical-bytes", c.cfg.Space.Status().Physical),
		zap.Duration("took", time.Since(began)), zap.Duration("mvcc-gc-took", collecting), zap.Error(err))
	return err
}

func (c *Collector) collectForDefrag(ctx context.Context, floor mvcc.Revision) error {
	if c.cfg.Space.WAL.Status().Level == diskspace.Full { // MVCC GC needs space before it frees any
		if err := c.inReclaimLoop(ctx, c.trimWAL); err != nil {
			return err
		}
	}
	return c.awaitCollected(ctx, floor, time.Minute)
}

// withProgress logs while a stage of a defragmentation runs.
func (c *Collector) withProgress(ctx context.Context, stage string, run func() error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	before := c.cfg.Engine.Metrics().CompactedBytes
	c.cfg.Peers.Tasks.Go(func(context.Context) {
		for task.Sleep(ctx, progressLogEvery) == nil {
			m := c.cfg.Engine.Metrics()
			c.cfg.Logger.Info("defragmentation in progress", zap.String("stage", stage), zap.Int64("logical-bytes", m.LogicalBytes),
				zap.Int64("rewritten-bytes", m.CompactedBytes-before), zap.Int64("physical-bytes", c.cfg.Space.Status().Physical),
				zap.String("held-back-by", string(c.cfg.Budget.HeldBack())))
		}
	})
	return run()
}

// inReclaimLoop returns when ctx ends, even if run is blocked in the engine.
func (c *Collector) inReclaimLoop(ctx context.Context, run func(context.Context) error) error {
	q := reclaimRequest{ctx, run, make(chan error, 1)}
	select {
	case c.reclaims <- q:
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

// reclaiming runs a client's request to free space, and fails it if the disk is too full for that.
func (c *Collector) reclaiming(ctx context.Context, run func(context.Context) error) error {
	defer c.cfg.Space.Data.BeginReclaim()()
	defer c.cfg.Engine.Expedite()()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c.cfg.Peers.Tasks.Go(func(context.Context) {
		for unblocked := time.Now(); task.Sleep(ctx, spacePoll) == nil; {
			if !c.disk.outOfSpace() {
				unblocked = time.Now()
			} else if time.Since(unblocked) >= spacePatience {
				cancel(engine.ErrNoRoom)
			}
		}
	})
	err := run(ctx)
	if err != nil && errors.Is(errors.Join(err, context.Cause(ctx)), engine.ErrNoRoom) {
		return fmt.Errorf("%w to remove compacted data on member %s: free or add space outside its data directory, then defragment", engine.ErrNoRoom, c.cfg.Name)
	}
	return err
}

// Defragment returns all disk space that the node no longer needs. It waits up to patience for each read point.
// Once it has one, the work goes on even if ctx ends.
func (c *Collector) Defragment(ctx context.Context, patience time.Duration) error {
	o := c.cfg.Oracle
	// This node may not have heard of a compaction at another one. Only without a leader does its own view suffice.
	for o.KnownLeader() != 0 {
		rctx, cancel := context.WithTimeout(ctx, patience)
		p, err := o.Settings.ReadPoint(rctx)
		late := rctx.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil {
			return c.defrags.await(ctx, c.defrags.join(p.Floor))
		}
		if !late {
			return err
		}
	}
	return c.defrags.await(ctx, c.defrags.join(o.Mark().Floor))
}
