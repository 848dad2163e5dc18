package bench

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/internal/backoff"
)

const (
	// historyKept is what a spread compaction leaves for the watches.
	historyKept = 2 * time.Second
	// gcWaitMax bounds the time by which a trial is extended for MVCC GC.
	gcWaitMax = time.Minute
	gcPoll    = time.Second
)

// compactions returns the sources that compact. The first compaction is early, so that the trial includes the removal
// of versions in a store that defers it.
func (t *trial) compactions() []*source {
	o := &t.opts
	if o.NoCompact {
		return nil
	}
	if t.cycles != nil {
		return []*source{t.cycles.compactor(t)}
	}
	if o.Compactions == 0 {
		every := min(compactInterval, o.Duration)
		return []*source{{pace: pace{1 / every.Seconds()}, send: t.compact, offset: o.WarmUp + every/100}}
	}
	// An API server keeps one interval of history. A short trial would then remove nothing that it wrote.
	every := o.Duration / time.Duration(o.Compactions)
	spread, limit := pace{1 / every.Seconds()}, int64(o.Compactions)
	choose := func(context.Context, job) error { t.compactTo.Store(t.revision.Load()); return nil }
	return []*source{
		{pace: spread, limit: limit, send: choose, offset: max(o.WarmUp+o.CompactionDelay-min(historyKept, every/2), 0)},
		{pace: spread, limit: limit, send: t.compact, offset: o.WarmUp + o.CompactionDelay + every/100},
	}
}

// compact discards the history before compactTo, which then moves to the present.
func (t *trial) compact(ctx context.Context, j job) error {
	return t.compactAt(ctx, j, t.compactTo.Swap(t.revision.Load()))
}

func (t *trial) compactAt(ctx context.Context, j job, revision int64) error {
	_, err := t.conns[j.server()].Compact(ctx, revision)
	if err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
		return err
	}
	t.record(opCompact, j)
	return nil
}

// discardHistory keeps loading and earlier trials from adding to a trial's MVCC GC.
func (c *ControlPlane) discardHistory(ctx context.Context, conns []*clientv3.Client) error {
	head, err := conns[0].Get(ctx, c.opts.Prefix)
	if err != nil {
		return err
	}
	if c.opts.Progress != nil {
		c.opts.Progress(Progress{Phase: "compacting"})
	}
	compact := func(ctx context.Context, conn *clientv3.Client, opts ...clientv3.CompactOption) error {
		return Retry(ctx, new(atomic.Int64), func(context.Context) error { // it may outlast the time for retries
			if _, err := conn.Compact(ctx, head.Header.Revision, opts...); !errors.Is(err, rpctypes.ErrCompacted) {
				return err
			}
			return nil
		})
	}
	if err := compact(ctx, conns[0]); err != nil {
		return err
	}
	// A repeated physical compaction is refused, but only when its node has finished. As the first one, it would
	// make Braid hash the whole store.
	nodes := min(len(conns), len(c.target.Endpoints))
	return Each(ctx, nodes, int64(nodes), func(ctx context.Context, _ int, n int64) error {
		return compact(ctx, conns[n], clientv3.WithCompactPhysical())
	})
}

func (t *trial) overtimeMax() time.Duration {
	if t.cycles != nil {
		return t.cycles.Overtime
	}
	return gcWaitMax
}

// watchGC sets t.collecting until every node has finished a pass of MVCC GC for each compaction.
func (t *trial) watchGC(ctx context.Context) (stop func()) {
	o := &t.opts
	if t.cycles != nil {
		return t.cycles.observe(ctx, t)
	}
	if o.GCPasses == nil || o.Compactions == 0 || o.NoCompact {
		return func() {}
	}
	t.collecting.Store(true)
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		if err := t.awaitGC(ctx); err != nil && ctx.Err() == nil {
			t.fail("MVCC GC: " + errorText(err))
		}
		t.collecting.Store(false)
	})
	return func() { cancel(); watcher.Wait() }
}

func (t *trial) awaitGC(ctx context.Context) error {
	o := &t.opts
	if err := backoff.Sleep(ctx, o.WarmUp-gcPoll-t.now()); err != nil {
		return err
	}
	before, err := o.GCPasses(ctx)
	if err != nil {
		return err
	}
	// Polling takes the servers' CPU, so it begins only near the end.
	for wait := o.WarmUp + o.Duration - gcPoll - t.now(); backoff.Sleep(ctx, wait) == nil; wait = gcPoll {
		passes, err := o.GCPasses(ctx)
		if err != nil {
			return err
		}
		done := true
		for node := range passes {
			done = done && passes[node]-before[node] >= o.Compactions
		}
		if done {
			return nil
		}
	}
	return ctx.Err()
}
