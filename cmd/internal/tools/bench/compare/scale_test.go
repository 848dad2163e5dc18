package compare

import (
	"context"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/render"
)

func TestOrdinaryDirectoryIsNoCgroup(t *testing.T) {
	o := ScaleOptions{Cgroup: t.TempDir(), Driver: Driver{Nodes: []int{3}}}
	if _, err := o.quotas(); err == nil || !strings.Contains(err.Error(), "cgroups are not available") {
		t.Fatalf("got %v", err)
	}
	if left, err := os.ReadDir(o.Cgroup); err != nil || len(left) > 0 {
		t.Fatalf("left behind: %v, %v", left, err)
	}
}

func TestScaleOptionsAreValidated(t *testing.T) {
	for name, change := range map[string]func(*ScaleOptions){
		"valid":         func(*ScaleOptions) {},
		"two nodes":     func(o *ScaleOptions) { o.Nodes = []int{2} },
		"no nodes":      func(o *ScaleOptions) { o.Nodes = nil },
		"few clients":   func(o *ScaleOptions) { o.Clients = 8 },
		"no duration":   func(o *ScaleOptions) { o.Duration = 0 },
		"NaN quota":     func(o *ScaleOptions) { o.Quota = math.NaN() },
		"unknown load":  func(o *ScaleOptions) { o.Loads = ScaleLoads{"put", "txn"} },
		"only gets":     func(o *ScaleOptions) { o.Loads = ScaleLoads{"get"} },
		"four replicas": func(o *ScaleOptions) { o.Replicas = 4 },
		"regions twice": func(o *ScaleOptions) { o.Regions, o.RegionsPerNode = 9, 1 },
	} {
		o := ScaleOptions{Driver: Driver{Systems: []System{{Name: Multi}}, Nodes: []int{3, 9}}, Clients: 9, Keys: 1000, Duration: time.Second, Samples: 1}
		change(&o)
		if err := o.Validate(); (err == nil) != (name == "valid") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRowResultHasTheCPUOfEachNode(t *testing.T) {
	m := &scaleMeter{cost: cost{took: 4 * time.Second, nodeCPU: []time.Duration{time.Second, 2 * time.Second, time.Second, time.Second}}}
	res, err := newRowResult(scaleSample{requests: bench.KindReport{Count: 1000, PerSecond: 300}, failed: 7}, 12, m)
	if err != nil {
		t.Fatal(err)
	}
	r := &ScaleReport{QuotaSkipped: "turned off", Table: []ScaleRow{{Load: loadPut, System: Multi, Nodes: 4, Result: res}, tableRow(loadPut, Etcd, 3, 150)}}
	r.compare()
	for _, want := range []string{"put braid, 4 nodes 300 - - 0.500 cores 2000 µs", "0 ms 7 2.00×", "put braid, 4 nodes 5000 µs", "was not measured: turned off"} {
		if text := reportText(t, r); !strings.Contains(text, want) {
			t.Errorf("no %q in:\n%s", want, text)
		}
	}
	if _, err := newRowResult(scaleSample{failed: 7}, 12, m); err == nil {
		t.Error("a load without a successful request has a result")
	}
}

// reportText renders a report with single spaces.
func reportText(t *testing.T, r *ScaleReport) string {
	t.Helper()
	var text strings.Builder
	if err := render.Text(&text, r); err != nil {
		t.Fatal(err)
	}
	return strings.Join(strings.Fields(text.String()), " ")
}

func TestOnlyEqualSettingsAreResumed(t *testing.T) {
	r := &ScaleReport{Keys: 1000, QuotaCores: 0.1, Table: []ScaleRow{tableRow(loadPut, Multi, 3, 200)}, Idle: []ScaleIdle{{System: Multi, Nodes: 3}}}
	o := ScaleOptions{Driver: Driver{Keep: filepath.Join(t.TempDir(), "scale.json")}}
	if err := o.save(r); err != nil {
		t.Fatal(err)
	}
	same, other := &ScaleReport{Keys: 1000, QuotaCores: 0.1}, &ScaleReport{Keys: 1000, QuotaCores: 0.2}
	if err := o.resume(t.Context(), same); err != nil || len(same.Table) != 1 || len(same.Idle) != 1 {
		t.Errorf("resumed %+v: %v", same, err)
	}
	if err := o.resume(t.Context(), other); err == nil {
		t.Error("results under another quota were merged")
	}
	for replicas, merged := range map[int]bool{3: true, 5: false} {
		if err := o.resume(t.Context(), &ScaleReport{Keys: 1000, QuotaCores: 0.1, Replicas: replicas}); (err == nil) != merged {
			t.Errorf("resuming with %d replicas: %v", replicas, err)
		}
	}
}

func TestScaleReportsWhenTheLoadWasSpread(t *testing.T) {
	for used, want := range map[int]string{4: "9 nodes never: 4 nodes have replicas 8 5", 9: "9 nodes 39 s 8 5"} {
		nine := tableRow(loadPut, Multi, 9, 1000)
		nine.FailedPuts, nine.UnknownOutcomes, nine.Settling, nine.Result.Layout = 8, 5, Settling{Seconds: 39, Operators: 4}, &ScaleLayout{VotingNodes: used}
		if text := reportText(t, &ScaleReport{Table: []ScaleRow{nine}}); !strings.Contains(text, want) {
			t.Errorf("no %q in:\n%s", want, text)
		}
	}
}

func TestRefusalsHaveAKnownOutcome(t *testing.T) {
	var run scaleRun
	for _, err := range []error{nil, status.Error(codes.Unknown, rpctypes.ErrTooManyRequests.Error()), rpctypes.ErrNoSpace, rpctypes.ErrTimeout, rpctypes.ErrGRPCLeaderChanged, context.DeadlineExceeded} {
		run.countFailure(err)
	}
	if run.failed.Load() != 5 || run.unknown.Load() != 3 {
		t.Errorf("%d failed and %d unknown, want 5 and 3", run.failed.Load(), run.unknown.Load())
	}
}

func TestSchedulerFinishesAfterAQuietTime(t *testing.T) {
	w, begin := schedulerWatch{quiet: 10 * time.Second}, time.Now()
	for _, step := range []struct {
		second   time.Duration
		started  uint64
		result   string
		finished bool
	}{{0, 0, "done", false}, {9, 0, "done", false}, {10, 1, "done", false}, {25, 1, "", false}, {34, 1, "done", false}, {35, 1, "done", true}} {
		st := &adminpb.SchedulerStatusResponse{OperatorsStarted: step.started, Operators: []*adminpb.Operator{{Result: step.result}}}
		if got := w.finished(st, begin.Add(step.second*time.Second)); got != step.finished {
			t.Errorf("%+v: finished %t", step, got)
		}
	}
}

func TestClusterIsWarmOnceItsMemoryStopsGrowing(t *testing.T) {
	m, begin := warmMeter{window: 2 * time.Second}, time.Now()
	for second, step := range []struct {
		mib  float64
		warm bool
	}{{100, false}, {100, false}, {110, false}, {120, false}, {120, false}, {90, true}, {121, true}, {130, false}} {
		elapsed := time.Duration(second) * time.Second
		if got := m.observe(usage{at: begin.Add(elapsed), cpu: elapsed, anonymous: step.mib}); got != step.warm {
			t.Errorf("after %v with %v MiB, warm is %t", elapsed, step.mib, got)
		}
	}
}
