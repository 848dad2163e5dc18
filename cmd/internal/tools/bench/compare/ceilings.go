package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/tools/bench"
	"braid/internal/backoff"
)

// Ceilings is the suite that finds the rates at which a single goroutine or mutex would fill a core.
// cmd/tests/bench/README.md describes its method.
const Ceilings = "ceilings"

const (
	ceilingGoal = 100_000
	// ceilingsShown is how many of a load's lowest ceilings are reported.
	ceilingsShown = 8
	// ceilingKeysMax fill within seconds.
	ceilingKeysMax = 50_000
	drainTimeout   = 2 * time.Minute
)

// ceilingLoad saturates a target. It calls begin when its warm-up ends, and then runs for the time of a profile.
type ceilingLoad func(ctx context.Context, s *side, target bench.Target, begin func()) (rep *bench.Report, perSecond float64, err error)

// ceilingRun is one stage of the suite.
type ceilingRun struct {
	name, about string
	load        ceilingLoad
	// target prepares the cluster, and returns where the clients connect.
	target func(*side, context.Context) (bench.Target, error)
	// oneRegion reports only the region's worker, which the other stages leave out.
	oneRegion bool
}

func ceilingsSuite() suite {
	stages := func(runs ...ceilingRun) (list []stage) {
		for _, r := range runs {
			list = append(list, stage{name: r.name, about: r.about, measure: r.measure})
		}
		return list
	}
	byKind := func(p params) []string {
		return append(regionsByKind(p.Kube.options(bench.RealisticProfile)), "--enable-pprof")
	}
	threeReplicas := func(p params) []string { return append(byKind(p), "--region-replicas=3") }
	oneRegion := func(params) []string { return []string{"--region-split-bytes=0", "--enable-pprof"} }
	even := func(p params) []string { return append(evenRegions(p.ceilingKeys(), p.Regions), "--enable-pprof") }
	return suite{data: params.ceilingsData, multiOnly: true, groups: []group{
		{life: fresh, once: true, flags: byKind, stages: stages(ceilingRun{
			name: Ceilings, about: "the lowest rates that a goroutine or mutex allows Kubernetes' writes", load: saturateKubernetes, target: (*side).allNodes,
		})},
		{life: fresh, once: true, flags: threeReplicas, extraNodes: 1, stages: stages(ceilingRun{
			name: "remote-watchers", about: "the same through a further node that has no replica", load: saturateKubernetes, target: (*side).drainedNode,
		})},
		{life: fresh, once: true, flags: oneRegion, stages: stages(ceilingRun{
			name: "one-region", about: "the same for the worker of a region that takes every write", load: saturateKubernetes, target: (*side).allNodesUnsplit, oneRegion: true,
		})},
		{life: fresh, once: true, flags: even, space: params.ceilingKeys, stages: stages(
			ceilingRun{name: "puts", about: "the same for puts through the node that leads least", load: saturateWith(loadPut), target: (*side).leastLeader},
			ceilingRun{name: "gets", about: "the same for linearizable gets", load: saturateWith(loadGet), target: (*side).leastLeader},
		)},
	}}
}

func (p params) ceilingsData() string {
	return fmt.Sprintf("The realistic Kubernetes profile on the objects of %s nodes, and %d clients on %s keys of %d bytes, at saturation, profiled for %s.\n"+
		"Each row is of the node on which it took most CPU. Larger batches at higher rates would lower the costs.\n"+
		"Mutexes and all goroutines are measured only in a binary of cmd/dist/marked.",
		commas(int64(p.Kube.Nodes)), p.Clients, commas(p.ceilingKeys()), p.ValueSize, p.profileTime())
}

func (p params) ceilingKeys() int64 { return min(p.Keys, ceilingKeysMax) }

func (p params) profileTime() time.Duration {
	return max(p.Kube.Duration.Truncate(time.Second), time.Second)
}

func (s *side) allNodes(context.Context) (bench.Target, error) { return s.target(), nil }

func (s *side) allNodesUnsplit(ctx context.Context) (bench.Target, error) {
	return s.target(), s.pauseScheduler(ctx, true)
}

// leastLeader makes one node serve every client, and forward as much as possible.
func (s *side) leastLeader(ctx context.Context) (bench.Target, error) {
	l, err := s.leadersAmong(ctx, s.state.Nodes)
	if err != nil {
		return bench.Target{}, err
	}
	l.regions[l.main]++
	return s.subset(s.state.Nodes[slices.Index(l.regions, slices.Min(l.regions))]).target(), nil
}

// drainedNode moves all replicas off the last node, so that it serves every request and watch from other nodes.
func (s *side) drainedNode(ctx context.Context) (bench.Target, error) {
	last := s.subset(s.state.Nodes[s.nodes-1])
	var store uint64
	err := last.ask(ctx, func(ctx context.Context, c *clientv3.Client) error {
		status, err := c.Status(ctx, c.Endpoints()[0])
		if err != nil {
			return err
		}
		store = status.Header.MemberId
		_, err = adminOf(c).DrainStore(ctx, &adminpb.DrainStoreRequest{Store: store})
		return err
	})
	if err != nil {
		return bench.Target{}, fmt.Errorf("failed to drain a node: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	hasReplica := func(r *adminpb.Region) bool {
		return slices.ContainsFunc(r.Peers, func(p *adminpb.Peer) bool { return p.Store == store })
	}
	for {
		regions, err := s.regions(ctx)
		if err != nil || !slices.ContainsFunc(regions, hasReplica) {
			return last.target(), err
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return bench.Target{}, fmt.Errorf("the drained node still has replicas: %w", err)
		}
	}
}

// saturateKubernetes compacts once at its start, which gives MVCC GC the warm-up's versions.
func saturateKubernetes(ctx context.Context, s *side, target bench.Target, begin func()) (*bench.Report, float64, error) {
	o := s.Kube.options(bench.RealisticProfile)
	o.Compactions, o.Duration, o.WarmUp, o.Progress = 1, s.profileTime(), s.profileTime()/3, s.show
	plane, err := bench.NewControlPlane(target, o)
	if err != nil {
		return nil, 0, err
	}
	t, err := plane.Saturate(ctx, begin)
	if err != nil {
		return nil, 0, err
	}
	return t.Report, t.WritesPerSecond, nil
}

func saturateWith(kind string) ceilingLoad {
	return func(ctx context.Context, s *side, target bench.Target, begin func()) (*bench.Report, float64, error) {
		o := s.options(s.Clients, s.profileTime())
		o.Fill = true
		rep, err := bench.Run(ctx, target, s.load(kind), o, bench.Observer{Progress: s.show, Begin: func() error {
			begin()
			return nil
		}})
		if err != nil {
			return nil, 0, err
		}
		return rep, rep.Kind(kind).PerSecond, nil
	}
}

// measure profiles all nodes under the load.
func (r ceilingRun) measure(ctx context.Context, s *side) ([]value, error) {
	target, err := r.target(s, ctx)
	if err != nil {
		return nil, err
	}
	var profilers errgroup.Group
	nodes := make([][]cpuSample, s.nodes)
	rep, perSecond, err := r.load(ctx, s, target, func() {
		for i := range nodes {
			profilers.Go(func() (err error) { nodes[i], err = s.profile(ctx, i, s.system.Name+"-"+r.name); return err })
		}
	})
	removed, errRemoved := s.metricByNode(ctx, removedMetric) // the cluster is new, so none was removed before
	errs := errors.Join(err, profilers.Wait(), errRemoved)
	if err := cmp.Or(ctx.Err(), errs); err != nil {
		return nil, err
	}
	found := slices.DeleteFunc(lowestCeilings(nodes, perSecond*rep.Seconds, removed), func(c ceiling) bool { return r.oneRegion != (c.name == regionWorker) })
	if len(found) == 0 {
		return nil, fmt.Errorf("too little was measured; raise --kubernetes-duration; errors: %v", rep.Errors)
	}
	values := []value{{name: r.name + ": rate at saturation", unit: "/s", value: perSecond, higher: true, failed: rep.Failed()}}
	for _, c := range found[:min(ceilingsShown, len(found))] {
		s.note(fmt.Sprintf("%s, %.1f µs a request, from %s of CPU: %s", c.name, 1e6*c.seconds, totalCPU(c.samples), describeSamples(c.samples, 6)))
		values = append(values, value{name: r.name + ": " + c.name + " allows", unit: "/s", value: 1 / c.seconds, higher: true, goal: ceilingGoal, absolute: true})
	}
	return values, nil
}
