package store

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"braid/internal/background"
	"braid/mvcc"
	"braid/mvcc/engine"
)

// Collector runs MVCC GC and returns disk space.
type Collector struct {
	cfg      *Config
	disk     *Disk
	reclaims chan reclaimRequest
	defrags  *defragQueue
}

// collectLoop runs MVCC garbage collection and the periodic flush.
func (c *Collector) collectLoop(ctx context.Context, wake <-chan struct{}) {
	tick := time.NewTicker(c.cfg.CollectEvery)
	defer tick.Stop()
	origin := time.Now()
	lastFlush := origin
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-wake:
		}
		if c.disk.outOfSpace() { // even preparing a collection holds spans; see Pacer
			continue
		}
		floor := c.cfg.Oracle.Mark().Floor
		c.cfg.Pins.Limit(ctx, floor) // polls the members; Collect obeys the result
		began := time.Now()
		rev, st, err := c.cfg.Host.Collect(ctx, floor, began.Sub(origin))
		took := time.Since(began)
		if st.Visited > 0 {
			c.observe(st, took)
		}
		if errors.Is(err, engine.ErrNoRoom) {
			continue
		}
		if st.Visited > 0 {
			c.cfg.Logger.Info("finished scheduled compaction", zap.Int64("compact-revision", int64(rev)),
				zap.Duration("took", took), zap.Int64("removed-versions", st.Removed), zap.Int64("removed-bytes", st.Bytes))
		}
		if err != nil && ctx.Err() == nil {
			c.cfg.Logger.Warn("MVCC GC was interrupted and will be retried", zap.Int64("compact-revision", int64(rev)), zap.Error(err))
		}
		if time.Since(lastFlush) > c.cfg.IdleFlush {
			lastFlush = time.Now()
			if c.cfg.WAL.Stats().SpannedBytes > int64(c.cfg.IdleSegments)*c.cfg.Space.SegmentBytes() {
				if err := c.cfg.Engine.BeginFlush(); err != nil {
					c.cfg.Logger.Warn("failed to flush the state engine", zap.Error(err))
				}
			}
		}
	}
}

// Pacer pauses after each chunk, within the background budget. It ends the collection if the
// disk blocks the engine: further deletions would take the space that an LSM compaction needs, and then stop all writes.
// Waiting instead would keep the spans held, so a replica that moves away could not free its data.
func (c *Collector) Pacer(ctx context.Context) func() error {
	began, floor := time.Now(), c.cfg.Oracle.Mark().Floor
	job := c.cfg.Budget.BeginWith("mvcc-gc", func() background.Urgency {
		// A collection that a later compaction waits for has fallen behind, and garbage would pile up without a bound.
		if c.NeedsSpace() || c.cfg.Oracle.Mark().Floor > floor {
			return background.Urgent
		}
		return background.Planned
	})
	return func() error {
		c.cfg.Metrics.CompactionChunkMillis.Observe(1000 * time.Since(began).Seconds())
		err := job.Pause(ctx)
		if err == nil && c.disk.outOfSpace() {
			err = engine.ErrNoRoom
		}
		began = time.Now()
		return err
	}
}

// NeedsSpace reports whether a slow collection could end in NOSPACE.
func (c *Collector) NeedsSpace() bool {
	quota := c.cfg.QuotaBytes
	return c.cfg.Space.Data.Short() || quota > 0 && c.cfg.Engine.LogicalBytes() > quota/4*3
}

// Scrubbed waits until all local replicas are collected through rev, for a physical compaction. It does not wait
// for pinned revisions (C4), and only briefly for watchers (W5): its client may be the one that has to read.
func (c *Collector) Scrubbed(ctx context.Context, rev mvcc.Revision) error {
	return c.reclaiming(ctx, func(ctx context.Context) error { return c.awaitCollected(ctx, rev, scrubPatience) })
}

// AwaitCurrent waits until all local replicas are collected through the cluster's compaction revision, which a lagging
// store may not know yet. It does not wait for pinned revisions or watchers.
func (c *Collector) AwaitCurrent(ctx context.Context) error {
	point, err := c.cfg.Oracle.ReadPoint(ctx)
	if err != nil || point.Floor <= 0 {
		return err
	}
	return c.awaitCollected(ctx, point.Floor, 0)
}

const scrubPatience = 2 * time.Second

// awaitCollected waits up to patience for watchers that still read the history.
func (c *Collector) awaitCollected(ctx context.Context, rev mvcc.Revision, patience time.Duration) error {
	c.cfg.Pins.AwaitWatchers(ctx, rev, patience)
	if rev = c.cfg.Pins.UrgentLimit(ctx, rev); ctx.Err() != nil {
		return ctx.Err()
	}
	for {
		done, changed := c.cfg.Host.Expedite(rev)
		if done {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(100 * time.Millisecond): // the compaction's mark may not have arrived yet
		case <-ctx.Done():
			return ctx.Err()
		case <-c.cfg.Peers.Tasks.Context().Done():
			return c.cfg.Peers.Tasks.Context().Err()
		}
	}
}

func (c *Collector) observe(st mvcc.GCStats, took time.Duration) {
	c.cfg.Metrics.CompactionMillis.Observe(1000 * took.Seconds())
	c.cfg.Metrics.LastCompaction.SetToCurrentTime()
	c.cfg.Metrics.CompactedKeys.Add(float64(st.Removed))
}
