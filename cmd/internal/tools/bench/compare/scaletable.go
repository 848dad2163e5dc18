package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/cpuquota"
)

const (
	// tableDurationMin gives the shorter measurements, which take half of it, several ticks of the CPU clock.
	tableDurationMin = 500 * time.Millisecond
	// tableQuiet outlasts the seven seconds without an operator after which the scheduler splits once more.
	tableQuiet = 9 * time.Second
	// tableIdleWait bounds the wait for the LSM compactions of a fill or an earlier load, which run without the quota.
	tableIdleWait = 5 * time.Second
)

// runTable measures the chosen loads of the table.
func (o *ScaleOptions) runTable(ctx context.Context, quotas *cpuquota.Quotas, r *ScaleReport) (failures error) {
	for _, group := range tableGroups {
		group.loads = o.Loads.among(group.loads)
		err := o.eachCluster(ctx, o.sizes, func(sys System, nodes int) error {
			// A load runs on the layout that the earlier ones of its group left, so a group is resumed as a whole.
			if !slices.ContainsFunc(group.loads, func(l tableLoad) bool { return r.row(l.name, sys.Name, nodes) == nil }) {
				return nil
			}
			t := &tableRun{opts: o, quotas: quotas, cluster: ScaleCluster{System: sys.Name, Nodes: nodes}}
			rows, err := t.run(ctx, sys, group)
			r.addRows(rows)
			if err != nil {
				err = fmt.Errorf("%s: %w", t.cluster.name(), err)
			}
			return errors.Join(err, o.save(r))
		})
		failures = errors.Join(failures, err)
		if ctx.Err() != nil {
			break
		}
	}
	return failures
}

// tableRun is the life of one cluster. The quota applies only while a load saturates it.
type tableRun struct {
	opts    *ScaleOptions
	quotas  *cpuquota.Quotas // or nil
	cluster ScaleCluster     // only its system and size
	servers *servers
	plane   *bench.ControlPlane // of the Kubernetes loads

	output sync.Mutex // a control plane shows progress while its observer writes notes
}

func (t *tableRun) show(p bench.Progress) {
	t.output.Lock()
	defer t.output.Unlock()
	t.opts.Bar.Show(p)
}

func (t *tableRun) note(line string) {
	t.output.Lock()
	defer t.output.Unlock()
	t.opts.note(line)
}

// run returns the finished rows, also with an error.
func (t *tableRun) run(ctx context.Context, sys System, group tableGroup) (rows []ScaleRow, err error) {
	if t.quotas != nil {
		defer func() { err = errors.Join(err, t.quotas.Remove()) }()
	}
	t.servers, err = t.opts.startCluster(ctx, sys, t.cluster.Nodes, nil, t.quotas)
	if err != nil {
		return nil, err
	}
	defer func() {
		t.opts.Bar.Clear()
		err = errors.Join(err, t.servers.stop())
	}()
	if err := t.prepare(ctx, group); err != nil {
		return nil, err
	}
	before := make([]*RowResult, len(group.loads))
	if t.opts.BeforeSplit && t.cluster.hasRegions() {
		for i, load := range group.loads {
			before[i], err = t.saturate(ctx, load, ", scheduler paused", t.opts.Duration/2, nil)
			if err != nil {
				return nil, fmt.Errorf("%s with the scheduler paused: %w", load.name, err)
			}
		}
	}
	for i, load := range group.loads {
		row, err := t.measure(ctx, load, i == 0)
		if err != nil {
			return rows, fmt.Errorf("%s: %w", load.name, err)
		}
		row.BeforeSplit = before[i]
		rows = append(rows, row)
	}
	return rows, nil
}

// prepare fills the cluster with the scheduler paused, so that only the measured loads shape the layout.
func (t *tableRun) prepare(ctx context.Context, group tableGroup) error {
	if err := errors.Join(t.enforce(false), t.pauseScheduler(ctx, true)); err != nil || group.fill == nil {
		return err
	}
	t.opts.Bar.Title(t.cluster.name())
	if err := group.fill(t, ctx); err != nil {
		return fmt.Errorf("failed to fill the cluster: %w", err)
	}
	return t.awaitIdle(ctx, tableIdleWait)
}

func (t *tableRun) pauseScheduler(ctx context.Context, pause bool) error {
	if !t.cluster.hasRegions() {
		return nil
	}
	if err := t.servers.pauseScheduler(ctx, pause); err != nil {
		return fmt.Errorf("failed to pause or resume the scheduler: %w", err)
	}
	return nil
}

func (t *tableRun) enforce(on bool) error {
	if t.quotas == nil {
		return nil
	}
	return t.quotas.Enforce(on)
}

func (t *tableRun) awaitIdle(ctx context.Context, limit time.Duration) error {
	if t.quotas == nil {
		return nil
	}
	s := &side{servers: t.servers, note: t.note}
	return s.awaitIdle(ctx, limit, t.cluster.Nodes/scaleReplicas, func() (time.Duration, error) {
		u, err := s.processUsage(ctx)
		return u.cpu, err
	})
}

func (t *tableRun) measure(ctx context.Context, load tableLoad, first bool) (row ScaleRow, err error) {
	row = ScaleRow{Load: load.name, System: t.cluster.System, Nodes: t.cluster.Nodes}
	wait := &layoutWait{run: t, row: &row, first: first, began: time.Now()}
	// The scheduler resumes under the first load, or it would sample the end of the previous one.
	paused := first
	samples, err := t.takeSamples(ctx, load, func() (bool, error) {
		if paused {
			paused = false
			if err := t.pauseScheduler(ctx, false); err != nil {
				return false, err
			}
		}
		return wait.finished(ctx), nil
	})
	if err != nil {
		return row, err
	}
	row.setSamples(samples)
	if load.steady == nil {
		return row, nil
	}
	if err := t.awaitIdle(ctx, tableIdleWait); err != nil {
		return row, err
	}
	t.opts.Bar.Title(fmt.Sprintf("%s, %s, fixed rate", t.cluster.name(), load.name))
	meter := &scaleMeter{servers: t.servers, note: t.note}
	observe := bench.Observer{Begin: func() error { return meter.begin(ctx) }, End: func() error { return meter.end(ctx) }}
	steady, err := load.steady(t, ctx, t.opts.runOptions(t.cluster.Nodes, steadyWarmUp, t.opts.Duration/2), observe)
	if err != nil {
		return row, fmt.Errorf("at a fixed rate: %w", err)
	}
	row.Steady = &SteadyResult{PerSecond: steady.requests.PerSecond, Failed: steady.failed, KubeDelays: *steady.delays}
	if row.Steady.PerSecond > 0 {
		row.Steady.CountsPerRequest = meter.perSecond.dividedBy(row.Steady.PerSecond)
	}
	return row, nil
}

// takeSamples measures a load several times. Only the first measurement waits for warm.
func (t *tableRun) takeSamples(ctx context.Context, load tableLoad, warm func() (bool, error)) (samples []*RowResult, err error) {
	for attempt := 1; len(samples) < t.opts.Samples; attempt++ {
		sample, err := t.saturate(ctx, load, "", t.opts.Duration, warm)
		if err != nil {
			return nil, err
		}
		warm = nil
		if sample.Stolen > stealMax && attempt < attemptsMax {
			t.note(fmt.Sprintf("%s, %s: the host took %.0f%% of the CPU; measuring again", t.cluster.name(), load.name, 100*sample.Stolen))
			continue
		}
		samples = append(samples, sample)
		attempt = 0
	}
	return samples, nil
}

// saturate measures a load under the quota. warm may be nil.
func (t *tableRun) saturate(ctx context.Context, load tableLoad, detail string, duration time.Duration, warm func() (bool, error)) (*RowResult, error) {
	o, nodes := t.opts, t.cluster.Nodes
	title := fmt.Sprintf("%s, %s%s", t.cluster.name(), load.name, detail)
	o.Bar.Title(title)
	// The LSM compactions that writes leave behind would use up the quota of reads.
	if load.reference == loadBareGet {
		if err := t.awaitIdle(ctx, tableIdleWait); err != nil {
			return nil, err
		}
	}
	if err := t.enforce(true); err != nil {
		return nil, err
	}
	run := o.runOptions(nodes, min(scaleWarmUp, o.Duration)+load.warmUp, duration)
	run.Clients = max(run.Clients/load.clientShare/nodes, 1) * nodes
	run.Connections = max(run.Clients/scaleClientsPerConnection/nodes, 1) * nodes
	meter, host := &scaleMeter{servers: t.servers, note: t.note}, &hostMeter{}
	sample, err := load.send(t, ctx, run, bench.Observer{
		Progress: t.show, Warm: warm,
		Begin: func() error { return errors.Join(meter.begin(ctx), host.begin()) },
		End:   func() error { return errors.Join(host.end(), meter.end(ctx), t.enforce(false)) },
	})
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return nil, err
	}
	result, err := newScaleResult(sample.requests, sample.failed, meter.cpu)
	if err != nil {
		return nil, err
	}
	result.CountsPerSecond, result.CountsPerRequest = meter.perSecond, meter.perSecond.dividedBy(result.PerSecond)
	r := &RowResult{
		ScaleResult: *result, Clients: run.Clients, BusiestCores: slices.Max(result.NodeCPUSeconds) / host.elapsed.Seconds(),
		ClientCores: host.own.Seconds() / host.elapsed.Seconds(), Stolen: host.stolen, Delays: sample.delays, NodeCounts: meter.byNode,
	}
	if t.cluster.hasRegions() {
		r.Layout, err = t.servers.layout(ctx)
	}
	t.note(fmt.Sprintf("%s: %s %ss per second", title, bench.FormatNumber(r.PerSecond), load.request))
	for _, text := range slices.Sorted(maps.Keys(sample.errors)) {
		t.note(fmt.Sprintf("%s: %d failed with %q", title, sample.errors[text], text))
	}
	return r, err
}

// hostMeter measures the CPU time of this process, and the share that the machine's host took.
type hostMeter struct {
	began   time.Time
	elapsed time.Duration
	machine machineCPU
	own     time.Duration
	stolen  float64
}

func (m *hostMeter) begin() (err error) {
	m.began = time.Now()
	m.machine, err = readMachineCPU()
	if err != nil {
		return err
	}
	m.own, err = processCPU(os.Getpid())
	return err
}

func (m *hostMeter) end() error {
	var now hostMeter
	if err := now.begin(); err != nil {
		return err
	}
	m.elapsed, m.own = now.began.Sub(m.began), now.own-m.own
	m.stolen = float64(now.machine.stolen-m.machine.stolen) / float64(max(now.machine.total-m.machine.total, 1))
	return nil
}

// layoutWait extends a load's warm-up until the scheduler has finished.
type layoutWait struct {
	run   *tableRun
	row   *ScaleRow
	first bool // of the cluster's loads
	began time.Time
	watch schedulerWatch
	meter settlingMeter
}

func (w *layoutWait) finished(ctx context.Context) bool {
	o, waited := w.run.opts, time.Since(w.began)
	w.row.WaitedSeconds = waited.Seconds()
	if !w.run.cluster.hasRegions() || o.SchedulerTimeout == 0 {
		return true
	}
	// A saturated cluster may not respond, which is no reason to stop.
	quiet, err := w.quiet(ctx)
	if w.first && waited < o.Settle {
		return false
	}
	if err == nil && quiet {
		return true
	}
	limit := o.SchedulerTimeout
	if !w.first {
		limit = min(limit, schedulerQuiet)
	}
	if waited < limit {
		return false
	}
	w.row.SchedulerBusy = true
	state := fmt.Sprintf("%d operators so far", w.watch.started)
	if err != nil {
		state = err.Error()
	}
	w.run.note(fmt.Sprintf("%s, %s: the scheduler has not finished after %s (%s); measuring anyway", w.run.cluster.name(), w.row.Load, waited.Round(time.Second), state))
	return true
}

// quiet asks of a later load only that no operator runs, since the first one has spread the same keys.
func (w *layoutWait) quiet(ctx context.Context) (quiet bool, err error) {
	s := w.run.servers
	if !w.first {
		err = s.withAdmin(ctx, func(ctx context.Context, c adminpb.AdminClient) error {
			st, err := c.SchedulerStatus(ctx, &adminpb.SchedulerStatusRequest{})
			w.watch.started, quiet = st.GetOperatorsStarted(), !hasRunningOperator(st)
			return err
		})
		return quiet, err
	}
	w.watch.quiet = tableQuiet
	st, revision, err := s.schedulerStatus(ctx)
	if err != nil {
		return false, err
	}
	w.meter.observe(st, revision, time.Now())
	w.row.Settling = w.meter.result
	if !w.watch.finished(st, time.Now()) {
		return false, nil
	}
	// The scheduler may have found that more nodes do not help this load, so an unused node only prolongs the wait.
	used, err := s.nodesWithReplicas(ctx)
	return used == w.run.cluster.Nodes || time.Since(w.watch.active) >= schedulerQuiet, err
}
