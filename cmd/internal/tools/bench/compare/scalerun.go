package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/tools/bench"
	"braid/internal/backoff"
)

const (
	scaleWarmUp = 2 * time.Second
	// scaleIdleWait bounds the wait for the LSM compactions of a fill or an earlier load, which run without the quota.
	scaleIdleWait = 5 * time.Second
	// putsIdleWait replaces it after minutes of puts.
	putsIdleWait = 20 * time.Second
)

// phases gives each load its own, with a round for each sample. All clusters are warm before the first one is sampled.
func (g scaleGroup) phases(beforeSplit bool) [][]task[*scaleRun] {
	var first []task[*scaleRun]
	once := func(name string, measure func(*scaleRun, context.Context) error) {
		first = append(first, firstRound(name, measure))
	}
	if g.idle {
		once(loadIdle, (*scaleRun).measureIdle)
	}
	if len(g.loads) > 0 {
		once("fill", func(t *scaleRun, ctx context.Context) error { return t.fill(ctx, g) })
	}
	var phases [][]task[*scaleRun]
	for i, load := range g.loads {
		if beforeSplit && load.inTable() {
			once(load.name+" with the scheduler paused", func(t *scaleRun, ctx context.Context) error { return t.measurePaused(ctx, load) })
		}
		phases = append(phases, []task[*scaleRun]{
			firstRound(load.name+", warming up", func(t *scaleRun, ctx context.Context) error { return t.warmUp(ctx, load, i == 0) }),
			{name: load.name, measure: func(ctx context.Context, t *scaleRun, round int) error { return t.sample(ctx, load, round) }},
		})
	}
	return slices.Insert(phases, 0, first)
}

func firstRound(name string, measure func(*scaleRun, context.Context) error) task[*scaleRun] {
	return task[*scaleRun]{
		name:    name,
		skip:    func(_ clusterID, round int) bool { return round > 0 },
		measure: func(ctx context.Context, t *scaleRun, _ int) error { return measure(t, ctx) },
	}
}

// scaleRun is the life of one cluster. The quota applies from its start until the fill, and while a load saturates it.
type scaleRun struct {
	*servers
	opts        *ScaleOptions
	report      *ScaleReport
	plane       *bench.ControlPlane   // of the Kubernetes loads
	beforeSplit map[string]*RowResult // by load
	// failed and unknown count requests, including those of warm-ups.
	failed, unknown atomic.Int64

	// Of the load that is being sampled:
	row            ScaleRow
	samples        []*RowResult
	failedInWarmUp int64
}

// splitRegions splits a running cluster at the keys. As after a split by size, the new regions start on the nodes of the
// old one, and only the scheduler moves them.
func (t *scaleRun) splitRegions(ctx context.Context, keys []string) error {
	if len(keys) == 0 || !t.system.hasRegions() {
		return nil
	}
	conns, err := t.dial(ctx, 1)
	if err != nil {
		return err
	}
	defer bench.CloseAll(conns)
	c := adminOf(conns[0])
	var failed atomic.Int64
	for i, key := range keys {
		err := bench.Retry(ctx, &failed, func(ctx context.Context) error {
			_, err := c.SplitRegion(ctx, &adminpb.SplitRegionRequest{Key: []byte(key)})
			return err
		})
		if err != nil {
			return fmt.Errorf("failed to split at %q: %w", key, err)
		}
		t.show(bench.Progress{Phase: "splitting", Done: float64(i+1) / float64(len(keys)), Failed: failed.Swap(0)})
	}
	return nil
}

func (t *scaleRun) measureIdle(ctx context.Context) error {
	t.note(fmt.Sprintf("measuring without load for %s", t.opts.Settle+t.opts.Duration))
	m := &scaleMeter{servers: t.servers}
	if err := backoff.Sleep(ctx, t.opts.Settle); err != nil {
		return err
	}
	if err := m.begin(ctx); err != nil {
		return err
	}
	if err := backoff.Sleep(ctx, t.opts.Duration); err != nil {
		return err
	}
	if err := cmp.Or(m.end(ctx), ctx.Err()); err != nil {
		return err
	}
	nodes := float64(t.nodes)
	t.report.addIdle(ScaleIdle{System: t.system.Name, Nodes: t.nodes, Cores: m.cpu.Seconds() / m.took.Seconds() / nodes, PerSecond: m.perSecond.dividedBy(nodes)})
	return t.opts.save(t.report)
}

// fill pauses the scheduler until the first load, so that only the measured loads shape the layout.
func (t *scaleRun) fill(ctx context.Context, g scaleGroup) error {
	if err := errors.Join(t.enforce(false), t.pauseScheduler(ctx, true)); err != nil || g.fill == nil {
		return err
	}
	if err := g.fill(t, ctx); err != nil {
		return err
	}
	return t.awaitCompactions(ctx, scaleIdleWait)
}

func (t *scaleRun) enforce(on bool) error {
	if t.quotas == nil {
		return nil
	}
	return t.quotas.Enforce(on)
}

// awaitCompactions keeps the LSM compactions that writes leave behind from using up the next load's quota.
func (t *scaleRun) awaitCompactions(ctx context.Context, limit time.Duration) error {
	if t.quotas == nil {
		return nil
	}
	return t.settle(ctx, limit)
}

func (t *scaleRun) measurePaused(ctx context.Context, load scaleLoad) (err error) {
	if t.system.hasRegions() {
		t.beforeSplit[load.name], err = t.saturate(ctx, load, t.opts.Duration/2, nil)
	}
	return err
}

// warmUp runs a load until the scheduler has finished and the cluster is warm. first says whether it is the cluster's
// first load. The run ends with a measurement that checks the load's effects, and whose rate is discarded.
func (t *scaleRun) warmUp(ctx context.Context, load scaleLoad, first bool) error {
	if err := t.beginRow(ctx, load); err != nil {
		return err
	}
	layout := &layoutWait{run: t, first: first, paused: first, began: time.Now()}
	memory := warmMeter{window: t.opts.Duration}
	var spread time.Time
	discarded, err := t.saturate(ctx, load, t.opts.Duration, func() (bool, error) {
		u, err := t.usage()
		if err != nil {
			return false, err
		}
		warm := memory.observe(u) || t.opts.WarmTimeout == 0
		if spread.IsZero() {
			finished, err := layout.finished(ctx)
			if !finished || err != nil {
				return false, err
			}
			spread = time.Now()
		}
		t.row.WaitedSeconds, t.row.Cold = time.Since(layout.began).Seconds(), !warm
		return warm || time.Since(spread) >= t.opts.WarmTimeout, nil
	})
	if err != nil {
		return err
	}
	t.failedInWarmUp = discarded.Failed
	return nil
}

// sample measures a load once, and enters its row after the last round.
func (t *scaleRun) sample(ctx context.Context, load scaleLoad, round int) error {
	var sample *RowResult
	err := undisturbed(t.note, func() (stolen float64, err error) {
		sample, err = t.saturate(ctx, load, t.opts.Duration, nil)
		if err != nil {
			return 0, err
		}
		return sample.Stolen, nil
	})
	if err != nil {
		return err
	}
	t.samples = append(t.samples, sample)
	if round < t.opts.Samples-1 {
		return nil
	}
	return t.finishRow(ctx, load)
}

func (t *scaleRun) beginRow(ctx context.Context, load scaleLoad) error {
	t.row, t.samples = ScaleRow{Load: load.name, System: t.system.Name, Nodes: t.nodes, BeforeSplit: t.beforeSplit[load.name]}, nil
	if load.fill == nil {
		return nil
	}
	if err := load.fill(t, ctx); err != nil {
		return fmt.Errorf("failed to fill the cluster: %w", err)
	}
	return t.awaitCompactions(ctx, putsIdleWait)
}

func (t *scaleRun) finishRow(ctx context.Context, load scaleLoad) (err error) {
	t.row.setSamples(t.samples)
	t.row.Result.Failed += t.failedInWarmUp
	if load.name == loadPut { // the cluster's first load
		t.row.FailedPuts, t.row.UnknownOutcomes = t.failed.Load(), t.unknown.Load()
	}
	if load.steady != nil {
		t.row.Steady, err = t.measureSteady(ctx, load)
		if err != nil {
			return fmt.Errorf("at a fixed rate: %w", err)
		}
	}
	t.report.addRows([]ScaleRow{t.row})
	return t.opts.save(t.report)
}

func (t *scaleRun) countFailure(err error) {
	if err == nil {
		return
	}
	t.failed.Add(1)
	if bench.OutcomeUnknown(err) {
		t.unknown.Add(1)
	}
}

func (t *scaleRun) runOptions(clients int, warmUp, duration time.Duration) bench.Options {
	run := t.options(clients, duration)
	run.WarmUp, run.Timeout = warmUp, callTimeout
	return run
}

// measureSteady measures the delays at a fixed rate, without the quota.
func (t *scaleRun) measureSteady(ctx context.Context, load scaleLoad) (*SteadyResult, error) {
	if err := errors.Join(t.awaitCompactions(ctx, scaleIdleWait), t.awaitOthers(ctx, scaleIdleWait)); err != nil {
		return nil, err
	}
	m := &scaleMeter{servers: t.servers}
	observe := bench.Observer{Begin: func() error { return m.begin(ctx) }, End: func() error { return m.end(ctx) }}
	steady, err := load.steady(t, ctx, t.runOptions(t.opts.clients(t.nodes), steadyWarmUp, t.opts.Duration/2), observe)
	if err != nil {
		return nil, err
	}
	r := &SteadyResult{PerSecond: steady.requests.PerSecond, Failed: steady.failed, KubeDelays: *steady.delays}
	if r.PerSecond > 0 {
		r.CountsPerRequest = m.perSecond.dividedBy(r.PerSecond)
	}
	return r, nil
}

// saturate measures a load under the quota. warm may be nil.
func (t *scaleRun) saturate(ctx context.Context, load scaleLoad, duration time.Duration, warm func() (bool, error)) (*RowResult, error) {
	if load.reference == loadBareGet {
		if err := t.awaitCompactions(ctx, scaleIdleWait); err != nil {
			return nil, err
		}
	}
	if err := t.awaitOthers(ctx, scaleIdleWait); err != nil {
		return nil, err
	}
	if err := t.enforce(true); err != nil {
		return nil, err
	}
	clients := max(t.opts.clients(t.nodes)/load.clientShare/t.nodes, 1) * t.nodes
	m := &scaleMeter{servers: t.servers}
	sample, err := load.send(t, ctx, t.runOptions(clients, min(scaleWarmUp, t.opts.Duration)+load.warmUp, duration), bench.Observer{
		Progress: t.show, Warm: warm, Ended: t.countFailure,
		Begin: func() error { return m.begin(ctx) },
		End:   func() error { return errors.Join(m.end(ctx), t.enforce(false)) },
	})
	if err := cmp.Or(ctx.Err(), err); err != nil {
		return nil, err
	}
	r, err := newRowResult(sample, clients, m)
	if err != nil {
		return nil, err
	}
	r.Stolen = max(r.Stolen-t.othersIdleShare(), 0) // a repetition would meet that too
	title := load.name
	if warm != nil {
		title += ", at the end of the warm-up"
	}
	t.note(fmt.Sprintf("%s: %s %ss per second", title, bench.FormatNumber(r.PerSecond), load.request))
	for _, text := range slices.Sorted(maps.Keys(sample.errors)) {
		t.note(fmt.Sprintf("%s: %d failed with %q", load.name, sample.errors[text], text))
	}
	regions, err := t.regions(ctx)
	r.Layout = layoutOf(regions)
	return r, err
}
