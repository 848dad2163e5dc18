package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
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
	// scaleRegionsMax keeps the splits, which run one at a time, within minutes.
	scaleRegionsMax = 1000
	// tableDurationMin gives the shorter measurements, which take half of it, several ticks of the CPU clock.
	tableDurationMin = 500 * time.Millisecond
	// serverShare is the part of the machine that default quotas give to the largest cluster. The
	// rest is for the clients.
	serverShare = 0.6
)

// ScaleOptions configure a scale-out benchmark.
type ScaleOptions struct {
	// Systems other than Multi run on three nodes, as baselines. Clusters that Keep has are not measured again.
	Driver
	Loads ScaleLoads
	// Clients, if not 0, is the number for every cluster, in place of ClientsPerNode.
	Clients, ClientsPerNode int
	Keys                    int64
	// A cluster's first load runs for Settle before it is measured, and then until the scheduler has finished, but at
	// most for SchedulerTimeout.
	Settle, SchedulerTimeout, Duration time.Duration
	// Each load then runs until the cluster is warm, but at most for WarmTimeout.
	WarmTimeout time.Duration
	// RegionsPerNode splits the key space in advance and spreads the leaders; 0 leaves it to the scheduler.
	RegionsPerNode int
	// Regions, if not 0, is the number of regions into which a new cluster is split. The scheduler places them.
	Regions int
	// Replicas of each region; 0 stands for three.
	Replicas int
	// BeforeSplit also measures the table's loads on the new cluster, with the scheduler paused.
	BeforeSplit bool
	// Samples is how often each load is measured on a cluster.
	Samples int

	NoQuota bool
	Quota   float64 // cores per node; 0 derives it from the machine
	Cgroup  string  // parent of the nodes' cgroups; empty is this process's own
}

// Validate says what is wrong with the options.
func (o *ScaleOptions) Validate() error {
	largest := slices.Max(append([]int{scaleReplicas}, o.Nodes...))
	run := bench.Options{Clients: o.clients(largest), Connections: largest, WarmUp: o.Settle, Duration: o.Duration, Timeout: callTimeout}
	errs := []error{run.Validate()}
	require := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	require(len(o.Systems) > 0 && len(o.Nodes) > 0, "at least one system and one number of nodes is needed")
	for _, sys := range o.Systems {
		require(scaleLabels[sys.Name] != "", "this benchmark does not measure %s", sys.Name)
	}
	for _, n := range o.Nodes {
		require(n >= scaleReplicas && n <= cluster.NodesMax, "a cluster must have %d to %d nodes, not %d", scaleReplicas, cluster.NodesMax, n)
		require(o.clients(n) >= n, "%d clients cannot load %d nodes", o.clients(n), n)
	}
	require(o.SchedulerTimeout >= 0, "the scheduler's timeout cannot be negative")
	require(o.WarmTimeout >= 0, "the timeout of the warm-up cannot be negative")
	require(o.Keys >= keysMin && o.Keys <= 1e9, "there must be between %d and a billion keys", keysMin)
	require(o.RegionsPerNode >= 0 && o.RegionsPerNode <= 64, "there must be between 0 and 64 regions per node")
	require(o.Regions >= 0 && o.Regions <= scaleRegionsMax, "there must be between 0 and %d regions", scaleRegionsMax)
	require(o.Regions == 0 || o.RegionsPerNode == 0, "regions can be given in total or per node, not both")
	require(slices.Contains([]int{0, 3, 5, 7}, o.Replicas), "a region must have 3, 5 or 7 replicas, not %d", o.Replicas)
	names := append([]string{loadIdle, loadTable}, loadNames()...)
	for _, load := range o.Loads {
		require(slices.Contains(names, load), "unknown load %q; choose from %s", load, strings.Join(names, ", "))
	}
	table := slices.ContainsFunc(o.Loads.among(scaleLoads()), scaleLoad.inTable)
	require(table || !o.BeforeSplit, "only the loads of the table can be measured before the split")
	require(o.Samples >= 1, "--samples must be at least 1")
	require(!table || o.Regions == 0 && o.RegionsPerNode == 0, "the loads of the table leave the regions to the scheduler")
	require(!table || o.Duration >= tableDurationMin, "the loads of the table need a duration of at least %s", tableDurationMin)
	require(o.Loads.has(loadPut) || !o.Loads.has(loadGet), "the load get needs put, which spreads the regions")
	require(o.Quota == 0 || o.Quota >= cpuquota.Min && o.Quota <= float64(runtime.NumCPU()), "the CPU quota must be between %g and %d cores", cpuquota.Min, runtime.NumCPU())
	return errors.Join(errs...)
}

// RunScale runs all clusters of a load together. They take turns at its samples, so that a change in the machine's speed
// meets them all. With an error, the report has the finished loads.
func RunScale(ctx context.Context, o ScaleOptions) (*ScaleReport, error) {
	r := &ScaleReport{
		Command: o.Command, Machine: machine(), Date: today(), Clients: o.clients(scaleReplicas), Keys: o.Keys,
		SettleSeconds: o.Settle.Seconds(), WarmSeconds: o.WarmTimeout.Seconds(), MeasuredSeconds: o.Duration.Seconds(), RegionsPerNode: o.RegionsPerNode,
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
	return r, o.measure(ctx, quotas, r)
}

// measure runs a plan for each group of loads.
func (o *ScaleOptions) measure(ctx context.Context, quotas *cpuquota.Quotas, r *ScaleReport) error {
	var errs []error
	for _, g := range scaleGroups {
		g.idle, g.loads = g.idle && o.Loads.has(loadIdle), o.Loads.among(g.loads)
		// A load runs on the layout that the earlier ones of its group left, so a group is resumed as a whole.
		missing := slices.DeleteFunc(o.clusters(o.sizes), func(c clusterID) bool { return r.hasGroup(g, c) })
		p := plan[*scaleRun]{
			clusters: missing, life: together, rounds: o.Samples, phases: g.phases(o.BeforeSplit), dependent: true,
			configure: func(s *servers) error {
				o.configure(s, quotas)
				return nil
			},
			prepare: func(ctx context.Context, s *servers) (*scaleRun, error) {
				run := &scaleRun{servers: s, opts: o, report: r, beforeSplit: map[string]*RowResult{}}
				return run, run.splitRegions(ctx, plainKeys(o).Splits(o.Regions))
			},
		}
		errs = append(errs, p.run(ctx, &o.Driver))
	}
	return errors.Join(append(errs, ctx.Err())...)
}

// configure gives a cluster its flags, and its own copy of the quotas unless they are nil.
func (o *ScaleOptions) configure(s *servers, quotas *cpuquota.Quotas) {
	flags := splitAt(plainKeys(o).Splits(o.RegionsPerNode * s.nodes))
	if len(flags) > 0 {
		flags = append(flags, "--region-leaders=apart")
	}
	if s.system.Name == Multi {
		flags = append(flags, fmt.Sprintf("--region-replicas=%d", cmp.Or(o.Replicas, scaleReplicas)))
	}
	s.opts.Args = s.system.flags(flags)
	if quotas != nil {
		s.quotas = &cpuquota.Quotas{Parent: quotas.Parent, Cores: quotas.Cores}
		s.opts.Wrap = s.quotas.Wrap
	}
}

func (o *ScaleOptions) sizes(sys System) []int {
	if sys.Name != Multi {
		return []int{scaleReplicas}
	}
	return slices.Compact(slices.Sorted(slices.Values(o.Nodes)))
}

func (o *ScaleOptions) save(r *ScaleReport) error {
	r.compare()
	return o.keep(r)
}

// resume records the builds, and takes over the results of o.Keep if they were measured in the same way.
func (o *ScaleOptions) resume(ctx context.Context, r *ScaleReport) error {
	kept := &ScaleReport{}
	err := Load(o.Keep, kept)
	if err != nil {
		return err
	}
	same := r.settings() == kept.settings()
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
	r.Idle, r.Table = kept.Idle, kept.Table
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
