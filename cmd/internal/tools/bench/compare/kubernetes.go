package compare

import (
	"context"
	"fmt"
	"time"

	"braid/cmd/internal/tools/bench"
)

const (
	trialCompactions = 2
	// fairTrialMin is the shortest trial whose compactions are further apart than Braid's grace period before MVCC GC.
	// Closer ones share a pass, so a shorter trial cannot wait for one pass each.
	fairTrialMin = trialCompactions * 8 * time.Second

	// The goals for the largest cluster, against etcd and single-group mode.
	nodesGoal, nodesSingleGoal = 2.5, 0.9

	gcPassesMetric = "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count"
)

// kubernetesGroup has its own clusters, which hold only the profile's objects.
func kubernetesGroup(name string, profile bench.KubeProfile, measure measurement) group {
	return group{life: fresh, flags: func(p params) []string { return regionsByKind(p.Kube.options(profile)) }, stages: []stage{
		{name: name, about: "the largest cluster of `braid bench kubernetes --profile " + string(profile) + "`", measure: measure},
	}}
}

// regionsByKind separates the kinds of objects, as the manual recommends for Kubernetes.
func regionsByKind(o bench.KubeOptions) []string { return splitAt(o.Splits()) }

// newPlane makes the side's control plane report its progress, and wait for idle servers and for their MVCC GC.
func (s *side) newPlane(o bench.KubeOptions) (err error) {
	o.Progress = s.show
	o.Settle = func(ctx context.Context) error { return s.settle(ctx, s.Settle) }
	o.Finished = s.noteTrial
	if (o.Compactions == trialCompactions || o.CompactionDelay > 0) && o.Duration >= fairTrialMin {
		o.GCPasses = func(ctx context.Context) (passes []int, err error) {
			each, err := s.metricByNode(ctx, gcPassesMetric)
			for _, n := range each {
				passes = append(passes, int(n))
			}
			return passes, err
		}
	}
	s.plane, err = bench.NewControlPlane(s.target(), o)
	return err
}

func (s *side) noteTrial(t *bench.KubeTrial) {
	if s.note(fmt.Sprintf("%s in %.0f s", t, t.Report.Seconds)); t.Report.Failed() > 0 {
		s.note(fmt.Sprintf("errors: %v", t.Report.Errors))
	}
}

// searchInPlace runs all trials on the side's cluster.
func (s *side) searchInPlace(ctx context.Context, estimate int) (*bench.KubeSearch, error) {
	if s.Kube.CompactOnce {
		// The larger compaction lowers the limit, and a search from above leaves regions and garbage for later trials.
		estimate -= estimate / 2
	}
	return s.plane.Search(ctx, estimate)
}

// searchNodes passes an estimate to search. It returns the nodes, their writes, and the writes at
// saturation. The last has no compactions, whose stalls decide a short trial far more than they do in production.
func (s *side) searchNodes(ctx context.Context, section, name string, search func(context.Context, int) (*bench.KubeSearch, error)) (values []value, best *bench.KubeTrial, err error) {
	estimate, saturated, err := s.plane.Estimate(ctx)
	if err != nil {
		return nil, nil, err
	}
	s.note(fmt.Sprintf("%.0f writes/s at saturation, which suggests %d nodes", saturated, estimate))
	found, err := search(ctx, estimate)
	if err != nil {
		return nil, nil, err
	}
	best = &bench.KubeTrial{}
	nodes := value{section: section, name: name, unit: unitCount, value: float64(found.Nodes), higher: true, headline: true,
		generatorLimited: found.GeneratorLimited || found.FailedNodes == 0}
	for _, t := range found.Trials {
		if nodes.failed += t.Report.Failed(); t.Nodes == found.Nodes {
			best = t
		}
	}
	return []value{
		nodes,
		{section: section, name: "successful writes at that size", unit: "/s", higher: true, value: best.WritesPerSecond},
		{section: section, name: "writes at saturation, without compaction", unit: "/s", higher: true, value: saturated},
	}, best, nil
}

func largestChurnCluster(ctx context.Context, s *side) ([]value, error) {
	o := s.Kube.options(bench.ChurnProfile)
	if s.Kube.CompactOnce {
		// A late compaction has a whole interval of history to discard, without a warm-up of that length.
		o.Compactions, o.WarmUp, o.CompactionDelay = 1, o.Duration/4, o.Duration*3/4
	}
	if err := s.newPlane(o); err != nil {
		return nil, err
	}
	values, _, err := s.searchNodes(ctx, sectionKubernetes, "Kubernetes nodes within the latency limits", s.searchInPlace)
	if err != nil {
		return nil, err
	}
	values[0].goal, values[0].singleGoal = nodesGoal, nodesSingleGoal
	return values, nil
}

// largestRealisticCluster saturates the side's cluster for an estimate, and then gives each trial a new one.
func largestRealisticCluster(ctx context.Context, s *side) ([]value, error) {
	o := s.Kube.options(bench.RealisticProfile)
	if err := s.newPlane(o); err != nil {
		return nil, err
	}
	var trials []*Trial
	try := func(nodes int) (*bench.KubeTrial, error) {
		if err := s.renew(ctx); err != nil {
			return nil, err
		}
		k := s.Trials.of(nodes)
		k.StopEarly = true
		t, err := runTrial(ctx, s, k)
		if err != nil {
			return nil, err
		}
		trials = append(trials, t)
		return t.KubeTrial, nil
	}
	search := func(_ context.Context, estimate int) (*bench.KubeSearch, error) {
		return bench.SearchSizes(&o, estimate, try)
	}
	values, _, err := s.searchNodes(ctx, sectionRealistic, "Kubernetes nodes, realistic profile", search)
	if err != nil {
		return nil, err
	}
	values[0].goal, values[0].singleGoal, values[0].trials = nodesGoal, nodesSingleGoal, trials
	return values, nil
}
