package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/pprof/profile"
	"golang.org/x/sync/errgroup"

	"braid/cmd/internal/tools/bench"
	"braid/watchsvc"
)

// Ceilings is the suite that finds the write rates at which single goroutines would fill a core.
// cmd/tests/bench/README.md describes its method.
const Ceilings = "ceilings"

const (
	oneRegionStage = "one-region"
	ceilingGoal    = 100_000
)

// serialStage is work that one goroutine does, known by functions on its stack.
type serialStage struct {
	name      string
	functions []string
	// perVersion charges it to the versions that MVCC GC removed. In the long run, that is one for each write.
	perVersion bool
	// helpers are goroutines that the stage waits for. On a large machine there are helperCount of them.
	helpers     []string
	helperCount int
}

// regionWorker is one goroutine only in a cluster with one region.
const regionWorker = "one region's worker"

// serialStages take a sample in this order, because PD runs on the regions' workers.
var serialStages = []serialStage{
	{name: "WAL writer", functions: []string{"braid/raftstore/wal.(*Log).writeLoop"}},
	{name: "PD", functions: []string{"braid/pd.(*Replica).Work", "braid/pd.(*Replica).Update"}},
	{name: regionWorker, functions: []string{"braid/raftstore.(*Store).work", "braid/raftstore.(*Store).runDetached"}},
	{name: "watch hub", functions: []string{"braid/watchsvc.(*Hub).run"}},
	{name: "watch streams", functions: []string{"braid/gateway.(*watchStream).send"},
		helpers: []string{"braid/watchsvc.(*Hub).readParallel"}, helperCount: watchsvc.PrefetchersMax},
	{name: "MVCC GC", functions: []string{"braid/cmd/internal/server/store.(*Collector).collectLoop"}, perVersion: true},
}

// cpuSample is the CPU time of one call stack, innermost function first.
type cpuSample struct {
	stack []string
	cpu   time.Duration
}

func parseCPUProfile(data []byte) (samples []cpuSample, err error) {
	p, err := profile.ParseData(data)
	if err != nil {
		return nil, err
	}
	cpu, err := p.SampleIndexByName("cpu")
	if err != nil {
		return nil, err
	}
	for _, s := range p.Sample {
		sample := cpuSample{cpu: time.Duration(s.Value[cpu])}
		for _, location := range s.Location {
			for _, line := range location.Line { // more than one with inlining
				sample.stack = append(sample.stack, line.Function.Name)
			}
		}
		samples = append(samples, sample)
	}
	return samples, nil
}

// within reports whether a sample is of one of the functions or of their closures.
func (s cpuSample) within(functions []string) bool {
	return slices.ContainsFunc(s.stack, func(frame string) bool {
		return slices.ContainsFunc(functions, func(f string) bool { return frame == f || strings.HasPrefix(frame, f+".func") })
	})
}

// busy is the time that the stage would take with a core for each of its goroutines.
func (st serialStage) busy(c stageCPU) time.Duration {
	return c.total + c.helpers/time.Duration(max(st.helperCount, 1))
}

func ceilingsSuite() suite {
	byKind := func(p params) []string {
		return append(regionsByKind(p.Kube.options(bench.RealisticProfile)), "--enable-pprof")
	}
	oneRegion := func(params) []string { return []string{"--region-split-bytes=0", "--enable-pprof"} }
	return suite{data: params.ceilingsData, multiOnly: true, groups: []group{
		{life: fresh, once: true, flags: byKind, stages: []stage{{
			name: Ceilings, about: "CPU per write of each stage that is one goroutine, and the rate that it allows",
			measure: func(ctx context.Context, s *side) ([]value, error) { return ceilings(ctx, s, false) },
		}}},
		{life: fresh, once: true, flags: oneRegion, stages: []stage{{
			name: oneRegionStage, about: "the same for the worker of a region that takes every write",
			measure: func(ctx context.Context, s *side) ([]value, error) { return ceilings(ctx, s, true) },
		}}},
	}}
}

func (p params) ceilingsData() string {
	return fmt.Sprintf("The realistic Kubernetes profile on the objects of %s nodes, at saturation, profiled for %s.\n"+
		"Each row is of the node on which the stage took most CPU. Larger batches at higher rates would lower the costs.",
		commas(int64(p.Kube.Nodes)), p.profileTime())
}

func (p params) profileTime() time.Duration {
	return max(p.Kube.Duration.Truncate(time.Second), time.Second)
}

// stageCPU is a stage's time on one node, in all and by the innermost of Braid's functions.
type stageCPU struct {
	total      time.Duration
	helpers    time.Duration // not in total
	byFunction map[string]time.Duration
}

// attribute returns the CPU of each of serialStages.
func attribute(samples []cpuSample) []stageCPU {
	stages := make([]stageCPU, len(serialStages))
	for i := range stages {
		stages[i].byFunction = map[string]time.Duration{}
	}
	for _, s := range samples {
		i := slices.IndexFunc(serialStages, func(st serialStage) bool { return s.within(st.functions) })
		if i < 0 {
			if i = slices.IndexFunc(serialStages, func(st serialStage) bool { return s.within(st.helpers) }); i >= 0 {
				stages[i].helpers += s.cpu
			}
			continue
		}
		own := s.stack[slices.IndexFunc(s.stack, func(frame string) bool { return strings.HasPrefix(frame, "braid/") })]
		stages[i].total += s.cpu
		stages[i].byFunction[strings.TrimPrefix(own, "braid/")] += s.cpu
	}
	return stages
}

func (c stageCPU) top(n int) string {
	names := slices.SortedFunc(maps.Keys(c.byFunction), func(a, b string) int {
		return cmp.Or(cmp.Compare(c.byFunction[b], c.byFunction[a]), cmp.Compare(a, b))
	})
	var parts []string
	for _, name := range names[:min(n, len(names))] {
		parts = append(parts, fmt.Sprintf("%s %.0f%%", name, 100*c.byFunction[name].Seconds()/c.total.Seconds()))
	}
	return strings.Join(parts, ", ")
}

// profile takes a CPU profile of a node, and saves it if asked to.
func (s *side) profile(ctx context.Context, node int, prefix string) ([]stageCPU, error) {
	n := s.state.Nodes[node]
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("%s/debug/pprof/profile?seconds=%.0f", n.Client, s.profileTime().Seconds()), nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	samples, err := parseCPUProfile(data)
	if err != nil {
		return nil, fmt.Errorf("%s responded with %s: %w", n.Name, resp.Status, err)
	}
	if s.profiles != "" {
		err = os.WriteFile(filepath.Join(s.profiles, prefix+"-"+n.Name+".pprof"), data, 0o644)
	}
	return attribute(samples), err
}

// ceilings profiles all nodes under a saturating load. One compaction at its start gives MVCC GC the warm-up's versions.
// With oneRegion it reports only the region's worker, and otherwise all other stages.
func ceilings(ctx context.Context, s *side, oneRegion bool) (values []value, err error) {
	saturation, file := "writes at saturation", s.system.Name
	if oneRegion {
		saturation, file = saturation+", in one region", file+"-"+oneRegionStage
		if err := s.pauseScheduler(ctx, true); err != nil { // it would split the region
			return nil, err
		}
	}
	o := s.Kube.options(bench.RealisticProfile)
	o.Compactions, o.Duration, o.WarmUp = 1, s.profileTime(), s.profileTime()/3
	if err := s.newPlane(o); err != nil {
		return nil, err
	}
	var profilers errgroup.Group
	nodes := make([][]stageCPU, s.nodes)
	t, err := s.plane.Saturate(ctx, func() {
		for i := range nodes {
			profilers.Go(func() (err error) { nodes[i], err = s.profile(ctx, i, file); return err })
		}
	})
	removed, errRemoved := s.metricByNode(ctx, removedMetric) // the cluster is new, so none was removed before
	if err := errors.Join(err, profilers.Wait(), errRemoved); err != nil {
		return nil, err
	}
	writes := t.WritesPerSecond * t.Report.Seconds
	if writes == 0 || nodes[0] == nil {
		return nil, fmt.Errorf("no write was measured; errors: %v", t.Report.Errors)
	}
	values = []value{{name: saturation, unit: "/s", value: t.WritesPerSecond, higher: true, failed: t.Report.Failed()}}
	for i, st := range serialStages {
		if oneRegion != (st.name == regionWorker) {
			continue
		}
		var worst stageCPU
		var seconds, helpers float64
		for node, stages := range nodes {
			count := writes
			if st.perVersion {
				count = removed[node]
			}
			if each := st.busy(stages[i]).Seconds() / count; count > 0 && each > seconds {
				worst, seconds, helpers = stages[i], each, stages[i].helpers.Seconds()/count
			}
		}
		if seconds == 0 {
			err = errors.Join(err, fmt.Errorf("%s: too little was measured; raise --kubernetes-duration", st.name))
			continue
		}
		s.note(fmt.Sprintf("%s, %s of CPU: %s", st.name, worst.total, worst.top(6)))
		own := seconds - helpers/float64(max(st.helperCount, 1))
		values = append(values, value{name: st.name + ": CPU per write", unit: "µs", value: 1e6 * own})
		if st.helpers != nil {
			values = append(values, value{name: fmt.Sprintf("%s: CPU per write on up to %d helpers", st.name, st.helperCount), unit: "µs", value: 1e6 * helpers})
		}
		values = append(values, value{name: st.name + ": writes that it allows", unit: "/s", value: 1 / seconds, higher: true, goal: ceilingGoal, absolute: true})
	}
	return values, err
}
