package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"time"

	"braid/cmd/internal/base/resources"
	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/cpuquota"
	"braid/cmd/internal/tools/cluster"
)

const (
	// scaleReplicas is the default replica count, and the size of the baselines.
	scaleReplicas = 3
	scaleNodesMax = cluster.NodesMax
	// scaleRegionsMax keeps the splits, which run one at a time, within minutes.
	scaleRegionsMax = 1000
	// scaleReadStep: gets read every twentieth key, because writing all keys first takes minutes.
	scaleReadStep             = 20
	scaleKeysMin              = 1000
	scaleKeySize              = 16
	scaleValueSize            = 256
	scaleClientsPerConnection = 10
	scaleWarmUp               = 2 * time.Second
	// scaleUnlimited is the longest measurement without the quota, if there is one with it.
	scaleUnlimited = 3 * time.Second
	scaleIdleWait  = 20 * time.Second
	scaleTimeout   = 30 * time.Second
	// serverShare is the part of the machine that default quotas give to the largest cluster. The
	// rest is for the clients.
	serverShare = 0.6
)

// The loads of a scale-out benchmark, in the order in which they run.
const (
	loadIdle = "idle"
	loadPut  = "put"
	loadGet  = "get"
)

// ScaleLoads is a choice of idle, put, get and the table's loads. None stands for put and get.
type ScaleLoads []string

func (l ScaleLoads) has(load string) bool {
	if len(l) == 0 {
		return load != loadIdle
	}
	return slices.Contains(l, load)
}

// HasRates reports whether the loads include requests, whose rates can be plotted.
func (l ScaleLoads) HasRates() bool { return l.has(loadPut) || len(l.among(tableLoads())) > 0 }

// ScaleOptions configure a scale-out benchmark.
type ScaleOptions struct {
	// Systems other than Multi run on three nodes, as baselines. Clusters that Keep has are not measured again.
	Driver
	Loads ScaleLoads
	// Clients, if not 0, is the number for every cluster, in place of ClientsPerNode.
	Clients, ClientsPerNode int
	Keys                    int64
	// Puts run for Settle before the first measurement, and then until the scheduler has finished, but at most for
	// SchedulerTimeout.
	Settle, SchedulerTimeout, Duration time.Duration
	// RegionsPerNode splits the key space in advance and spreads the leaders; 0 leaves it to the scheduler.
	RegionsPerNode int
	// Regions, if not 0, is the number of regions into which a new cluster is split. The scheduler places them.
	Regions int
	// Replicas of each region; 0 stands for three.
	Replicas int
	// BeforeSplit also measures the table's loads on the new cluster, with the scheduler paused.
	BeforeSplit bool
	// Samples is how often each of the table's loads is measured on a cluster.
	Samples int

	NoQuota bool
	Quota   float64 // cores per node; 0 derives it from the machine
	Cgroup  string  // parent of the nodes' cgroups; empty is this process's own
}

// Validate says what is wrong with the options.
func (o *ScaleOptions) Validate() error {
	run := o.runOptions(slices.Max(append([]int{scaleReplicas}, o.Nodes...)), o.Settle, o.Duration)
	errs := []error{run.Validate()}
	require := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	require(len(o.Systems) > 0 && len(o.Nodes) > 0, "at least one system and one number of nodes is needed")
	for _, n := range o.Nodes {
		require(n >= scaleReplicas && n <= scaleNodesMax, "a cluster must have %d to %d nodes, not %d", scaleReplicas, scaleNodesMax, n)
		require(o.clients(n) >= n, "%d clients cannot load %d nodes", o.clients(n), n)
	}
	require(o.SchedulerTimeout >= 0, "the scheduler's timeout cannot be negative")
	require(o.Keys >= scaleKeysMin && o.Keys <= 1e9, "there must be between %d and a billion keys", scaleKeysMin)
	require(o.RegionsPerNode >= 0 && o.RegionsPerNode <= 64, "there must be between 0 and 64 regions per node")
	require(o.Regions >= 0 && o.Regions <= scaleRegionsMax, "there must be between 0 and %d regions", scaleRegionsMax)
	require(o.Regions == 0 || o.RegionsPerNode == 0, "regions can be given in total or per node, not both")
	require(slices.Contains([]int{0, 3, 5, 7}, o.Replicas), "a region must have 3, 5 or 7 replicas, not %d", o.Replicas)
	names := append([]string{loadIdle, loadPut, loadGet, loadTable}, tableLoadNames()...)
	for _, load := range o.Loads {
		require(slices.Contains(names, load), "unknown load %q; choose from %s", load, strings.Join(names, ", "))
	}
	table := len(o.Loads.among(tableLoads())) > 0
	require(table || !o.BeforeSplit, "only the loads of the table can be measured before the split")
	require(o.Samples >= 1, "--samples must be at least 1")
	require(table || o.Samples == 1, "--samples needs --loads table, or one of its loads, such as bare-put")
	require(!table || o.Regions == 0 && o.RegionsPerNode == 0, "the loads of the table leave the regions to the scheduler")
	require(!table || o.Duration >= tableDurationMin, "the loads of the table need a duration of at least %s", tableDurationMin)
	require(o.Loads.has(loadPut) || !o.Loads.has(loadGet), "the load get needs put, which spreads the regions")
	require(o.Quota == 0 || o.Quota >= cpuquota.Min && o.Quota <= float64(runtime.NumCPU()), "the CPU quota must be between %g and %d cores", cpuquota.Min, runtime.NumCPU())
	return errors.Join(errs...)
}

// RunScale measures one cluster after another. With an error, the report has the finished ones.
func RunScale(ctx context.Context, o ScaleOptions) (*ScaleReport, error) {
	r := &ScaleReport{
		Command: o.Command, Machine: machine(), Date: today(), Clients: o.clients(scaleReplicas), Keys: o.Keys,
		SettleSeconds: o.Settle.Seconds(), MeasuredSeconds: o.Duration.Seconds(), RegionsPerNode: o.RegionsPerNode,
		Regions: o.Regions, Replicas: o.Replicas, Loads: o.Loads, BeforeSplit: o.BeforeSplit, Samples: o.Samples,
	}
	if err := o.Validate(); err != nil {
		return r, err
	}
	if o.Clients == 0 {
		r.ClientsPerNode = o.ClientsPerNode
	}
	quotas, err := o.quotas()
	switch {
	case err == nil:
		r.QuotaCores = quotas.Cores
	case !o.NoQuota && (o.Quota != 0 || o.Cgroup != ""):
		return r, err
	default:
		r.QuotaSkipped = err.Error()
	}
	if err := o.resume(ctx, r); err != nil {
		return r, err
	}
	defer r.compare()
	if o.Loads.has(loadIdle) || o.Loads.has(loadPut) {
		if err := o.runClusters(ctx, quotas, r); err != nil {
			return r, err
		}
	}
	return r, o.runTable(ctx, quotas, r)
}

func (o *ScaleOptions) sizes(sys System) []int {
	if sys.Name != Multi {
		return []int{scaleReplicas}
	}
	return slices.Compact(slices.Sorted(slices.Values(o.Nodes)))
}

// runClusters measures the loads idle, put and get.
func (o *ScaleOptions) runClusters(ctx context.Context, quotas *cpuquota.Quotas, r *ScaleReport) error {
	return o.eachCluster(ctx, o.sizes, func(sys System, nodes int) error {
		if slices.ContainsFunc(r.Clusters, func(c ScaleCluster) bool { return c.System == sys.Name && c.Nodes == nodes }) {
			return nil
		}
		c := ScaleCluster{System: sys.Name, Nodes: nodes, Clients: o.clients(nodes)}
		err := o.runCluster(ctx, sys, quotas, &c)
		if err != nil {
			return fmt.Errorf("%s: %w", c.name(), err)
		}
		r.Clusters = append(r.Clusters, c)
		return o.save(r)
	})
}

func (o *ScaleOptions) save(r *ScaleReport) error {
	r.compare()
	return o.keep(r)
}

// resume records the builds, and takes over the clusters of o.Keep if they were measured in the same way.
func (o *ScaleOptions) resume(ctx context.Context, r *ScaleReport) error {
	kept := &ScaleReport{}
	err := Load(o.Keep, kept)
	if err != nil {
		return err
	}
	// Earlier releases applied the quota only after the load was spread.
	same := r.settings() == kept.settings() && !slices.ContainsFunc(kept.Clusters, func(c ScaleCluster) bool { return c.Put != nil && c.Start == nil })
	r.Builds = map[string]string{}
	maps.Copy(r.Builds, kept.Builds)
	for _, sys := range o.Systems {
		out, err := sys.version(ctx)
		if err != nil {
			return err
		}
		r.Builds[sys.Name] = strings.Join(strings.Fields(out), " ")
		same = same && cmp.Or(kept.Builds[sys.Name], r.Builds[sys.Name]) == r.Builds[sys.Name]
	}
	if kept.HasResults() && !same {
		return ErrOtherResults
	}
	r.Clusters, r.Table = kept.Clusters, kept.Table
	return nil
}

func (o *ScaleOptions) clients(nodes int) int { return cmp.Or(o.Clients, o.ClientsPerNode*nodes) }

// quotas returns nil and the reason if nodes cannot be limited.
func (o *ScaleOptions) quotas() (q *cpuquota.Quotas, err error) {
	if o.NoQuota {
		return nil, errors.New("turned off")
	}
	q = &cpuquota.Quotas{Parent: o.Cgroup, Cores: o.Quota}
	if q.Cores == 0 {
		q.Cores = max(serverShare*float64(runtime.GOMAXPROCS(0))/float64(slices.Max(o.Nodes)), cpuquota.Min)
	}
	if q.Parent == "" {
		q.Parent, err = resources.CgroupDir("cpu")
	}
	if err == nil {
		err = q.Check()
	}
	if err != nil {
		return nil, fmt.Errorf("cgroups are not available: %w", err)
	}
	return q, nil
}

// startCluster starts nodes under the quotas, which the caller must remove even after an error.
func (o *ScaleOptions) startCluster(ctx context.Context, sys System, nodes int, splits []string, quotas *cpuquota.Quotas) (*servers, error) {
	args := sys.args(splits, true)
	if sys.Name == Multi {
		args = append(args, fmt.Sprintf("--region-replicas=%d", cmp.Or(o.Replicas, scaleReplicas)))
	}
	var limit func(*servers) error
	if quotas != nil {
		limit = func(s *servers) error { s.opts.Wrap = quotas.Wrap; return nil }
	}
	return o.startNew(ctx, sys, nodes, args, limit)
}

func (o *ScaleOptions) runCluster(ctx context.Context, sys System, quotas *cpuquota.Quotas, c *ScaleCluster) (err error) {
	if quotas != nil {
		defer func() { err = errors.Join(err, quotas.Remove()) }()
	}
	keys := o.load(loadPut, 1).Keys
	s, err := o.startCluster(ctx, sys, c.Nodes, keys.Splits(o.RegionsPerNode*c.Nodes), quotas)
	if err != nil {
		return err
	}
	defer func() {
		o.Bar.Clear()
		err = errors.Join(err, s.stop())
	}()
	if c.hasRegions() && o.Regions > 1 {
		o.Bar.Title(c.name())
		if err := s.splitRegions(ctx, keys.Splits(o.Regions), o.Bar.Show); err != nil {
			return err
		}
	}
	if o.Loads.has(loadIdle) {
		c.Idle, err = o.measureIdle(ctx, s, c.name())
		if err != nil {
			return err
		}
	}
	if !o.Loads.has(loadPut) {
		return nil
	}
	// Puts go before gets, so that the scheduler has to spread them while the nodes are saturated.
	if err := o.measurePuts(ctx, s, quotas, c); err != nil || !o.Loads.has(loadGet) {
		return err
	}
	return o.measureGets(ctx, s, quotas, c)
}

// measurePuts leaves the quota lifted.
func (o *ScaleOptions) measurePuts(ctx context.Context, s *servers, quotas *cpuquota.Quotas, c *ScaleCluster) (err error) {
	log := &putLog{began: time.Now()}
	defer func() { c.FailedPuts, c.UnknownOutcomes = log.failed, log.unknown }()
	if quotas == nil {
		c.Put, err = o.firstPuts(ctx, s, c, c.name(), log)
		return err
	}
	c.QuotaPut, err = o.firstPuts(ctx, s, c, c.name()+", CPU quota", log)
	if err != nil {
		return err
	}
	if err := quotas.Enforce(false); err != nil {
		return err
	}
	run := o.runOptions(c.Nodes, min(scaleWarmUp, o.Duration), min(scaleUnlimited, o.Duration))
	c.Put, err = o.measure(ctx, s, c.name(), o.load(loadPut, 1), run, bench.Observer{Ended: log.add})
	return err
}

// measureGets expects the quota to be lifted.
func (o *ScaleOptions) measureGets(ctx context.Context, s *servers, quotas *cpuquota.Quotas, c *ScaleCluster) (err error) {
	gets, warmUp, unlimited := o.load(loadGet, scaleReadStep), min(scaleWarmUp, o.Duration), o.Duration
	if quotas != nil {
		unlimited = min(scaleUnlimited, o.Duration)
	}
	o.Bar.Title(c.name())
	if err := bench.Fill(ctx, s.target(), gets, o.Bar.Show); err != nil {
		return err
	}
	c.Get, err = o.measure(ctx, s, c.name(), gets, o.runOptions(c.Nodes, warmUp/2, unlimited), bench.Observer{})
	if err != nil || quotas == nil {
		return err
	}
	// The LSM compactions that puts leave behind would use up the gets' quota.
	if err := errors.Join((&side{servers: s, note: o.note}).settle(ctx, scaleIdleWait), quotas.Enforce(true)); err != nil {
		return err
	}
	return undisturbed(readMachineCPU, o.note, func() (err error) {
		c.QuotaGet, err = o.measure(ctx, s, c.name()+", CPU quota", gets, o.runOptions(c.Nodes, warmUp, o.Duration), bench.Observer{})
		return err
	})
}

// firstPuts loads a new cluster, and measures it once the scheduler has finished.
func (o *ScaleOptions) firstPuts(ctx context.Context, s *servers, c *ScaleCluster, title string, log *putLog) (r *ScaleResult, err error) {
	err = undisturbed(readMachineCPU, o.note, func() (err error) {
		observe, first := bench.Observer{Ended: log.add}, c.Start == nil
		if first {
			c.Start = &ScaleStart{}
			observe.Warm = o.schedulerWait(ctx, s, c)
		}
		if r, err = o.measure(ctx, s, title, o.load(loadPut, 1), o.runOptions(c.Nodes, o.Settle, o.Duration), observe); err != nil || !first {
			return err
		}
		if c.Start.Puts = slices.Clone(log.bySecond); !c.hasRegions() {
			return nil
		}
		c.Layout, err = s.layout(ctx)
		if err != nil {
			return err
		}
		c.Start.NodesWithReplicas, err = s.nodesWithReplicas(ctx)
		c.Start.judge(c.Nodes, r.PerSecond)
		return err
	})
	return r, err
}

// schedulerWait returns a bench.Observer's Warm that is true once every node has a replica, and the scheduler is quiet.
func (o *ScaleOptions) schedulerWait(ctx context.Context, s *servers, c *ScaleCluster) func() (bool, error) {
	if !c.hasRegions() || o.SchedulerTimeout == 0 {
		return nil
	}
	w, began, noted := &schedulerWatch{quiet: schedulerQuiet}, time.Now(), time.Now()
	return func() (bool, error) {
		// A saturated cluster may not answer, and its scheduler may be quiet because it gets nothing done.
		finished, err := s.pollScheduler(ctx, w)
		state := fmt.Sprintf("%d operators so far", w.started)
		if err == nil && c.Start.PlacedSeconds == 0 {
			var used int
			if used, err = s.nodesWithReplicas(ctx); used == c.Nodes {
				c.Start.PlacedSeconds = int(time.Since(began)/time.Second) + 1
			} else {
				finished, state = false, fmt.Sprintf("%s, and %d nodes have replicas", state, used)
			}
		}
		if err != nil {
			state = err.Error()
		}
		waited := time.Since(began).Round(time.Second)
		switch {
		case finished:
			o.note(fmt.Sprintf("%s: the scheduler has finished after %s and %d operators", c.name(), waited, w.started))
		case waited >= o.Settle+o.SchedulerTimeout:
			c.SchedulerBusy = true
			o.note(fmt.Sprintf("%s: the scheduler has not finished after %s (%s); measuring anyway", c.name(), waited, state))
			return true, nil
		case time.Since(noted) > 2*schedulerQuiet:
			noted = time.Now()
			o.note(fmt.Sprintf("%s: waiting for the scheduler; %s", c.name(), state))
		}
		return finished, nil
	}
}

func (o *ScaleOptions) load(kind string, step int64) bench.Load {
	return bench.Load{
		Name: kind, Mix: []bench.Share{one(kind)}, ValueSize: scaleValueSize, RangeKeys: 1,
		Keys: bench.Keys{Size: scaleKeySize, Space: o.Keys / step, Step: step},
	}
}

// runOptions gives every node the same number of connections.
func (o *ScaleOptions) runOptions(nodes int, warmUp, duration time.Duration) bench.Options {
	clients := o.clients(nodes)
	conns := max(clients/scaleClientsPerConnection/nodes, 1) * nodes
	return bench.Options{Clients: clients, Connections: conns, WarmUp: warmUp, Duration: duration, Timeout: scaleTimeout, Seed: rand.Uint64()}
}

func (o *ScaleOptions) measure(ctx context.Context, s *servers, title string, load bench.Load, run bench.Options, observe bench.Observer) (*ScaleResult, error) {
	o.Bar.Title(title + ", " + load.Name)
	meter := &scaleMeter{servers: s, note: o.note}
	observe.Progress = o.Bar.Show
	observe.Begin = func() error { return meter.begin(ctx) }
	observe.End = func() error { return meter.end(ctx) }
	rep, err := bench.Run(ctx, s.target(), load, run, observe)
	o.Bar.Clear()
	if err = errors.Join(ctx.Err(), err); err != nil {
		return nil, err
	}
	r, err := newScaleResult(rep.Kind(load.Name), rep.Failed(), meter.cpu)
	if err != nil {
		return nil, err
	}
	r.CountsPerSecond, r.CountsPerRequest = meter.perSecond, meter.perSecond.dividedBy(r.PerSecond)
	o.note(fmt.Sprintf("%s: %s %ss per second", title, bench.FormatNumber(r.PerSecond), load.Name))
	return r, nil
}
