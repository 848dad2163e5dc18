package compare

import (
	"context"
	"math"
	"os"
	"path/filepath"
	"slices"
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

func scaleCluster(t *testing.T, system string, perSecond float64, seconds ...time.Duration) ScaleCluster {
	for i := range seconds {
		seconds[i] *= time.Second
	}
	result := func() *ScaleResult {
		res, err := newScaleResult(bench.KindReport{Count: 1000, PerSecond: perSecond}, 7, seconds)
		if err != nil {
			t.Fatal(err)
		}
		return res
	}
	return ScaleCluster{System: system, Nodes: len(seconds), Put: result(), Get: result(), QuotaPut: result(), QuotaGet: result(), Start: &ScaleStart{}}
}

func TestScaleEstimateIsOnlyInJSON(t *testing.T) {
	r := ScaleReport{QuotaSkipped: "turned off", Clusters: []ScaleCluster{scaleCluster(t, Multi, 300, 1, 2, 1, 1), scaleCluster(t, Etcd, 150, 1, 1, 8)}}
	r.compare()
	var table, plot strings.Builder
	if err := render.Text(&table, &r); err != nil || strings.Contains(table.String(), "CPU-second") {
		t.Fatalf("%v:\n%s", err, &table)
	}
	for _, want := range []string{"braid, 4 nodes 300 2.00× 5000 µs 1.60 0 ms 7", "was not measured: turned off"} {
		if !strings.Contains(strings.Join(strings.Fields(table.String()), " "), want) {
			t.Errorf("no %q in:\n%s", want, &table)
		}
	}
	if err := r.Plot(&plot); err != nil || strings.Count(plot.String(), ">150<") < 2 {
		t.Errorf("%v:\n%s", err, &plot)
	}
	if put := r.Clusters[0].Put; put.PerBusiestCPUSecond != 500 || put.Against[Etcd] != 4 {
		t.Errorf("%+v", put)
	}
}

func TestScaleOutIsAgainstTheBetterMode(t *testing.T) {
	r := &ScaleReport{Keys: 1000, QuotaCores: 0.1, Clusters: []ScaleCluster{scaleCluster(t, Multi, 200, 1, 1, 1), scaleCluster(t, Multi, 600, 1, 1, 1, 1, 1, 1, 1, 1, 1),
		scaleCluster(t, Single, 250, 1, 1, 1), scaleCluster(t, Etcd, 100, 1, 1, 1)}}
	o := ScaleOptions{Driver: Driver{Keep: filepath.Join(t.TempDir(), "scale.json")}}
	if err := o.save(r); err != nil {
		t.Fatal(err)
	}
	if got, want := r.ScaleOut.String(), "9 nodes serve 2.40× the puts of single-group mode on 3, and 6.00× those of etcd."; got != want {
		t.Errorf("got %q", got)
	}
	same, other := &ScaleReport{Keys: 1000, QuotaCores: 0.1}, &ScaleReport{Keys: 1000, QuotaCores: 0.2}
	if err := o.resume(t.Context(), same); err != nil || len(same.Clusters) != 4 {
		t.Errorf("resumed %d clusters: %v", len(same.Clusters), err)
	}
	if err := o.resume(t.Context(), other); err == nil {
		t.Error("results under another quota were merged")
	}
	for replicas, merged := range map[int]bool{3: true, 5: false} {
		if err := o.resume(t.Context(), &ScaleReport{Keys: 1000, QuotaCores: 0.1, Replicas: replicas}); (err == nil) != merged {
			t.Errorf("resuming with %d replicas: %v", replicas, err)
		}
	}
	r.Clusters[0].Start = nil
	if err := o.save(r); err != nil {
		t.Fatal(err)
	}
	if err := o.resume(t.Context(), same); err == nil {
		t.Error("results with a late quota were merged")
	}
}

func TestScaleReportsWhenTheLoadWasSpread(t *testing.T) {
	nine := scaleCluster(t, Multi, 1000, 1, 1, 1, 1, 1, 1, 1, 1, 1)
	// One good second is not yet a rate.
	nine.Start.Puts = slices.Concat([]int64{2000}, slices.Repeat([]int64{200}, 29), slices.Repeat([]int64{1000}, 20))
	nine.UnknownOutcomes, nine.FailedPuts = 5, 8
	r := ScaleReport{QuotaCores: 0.1, Clusters: []ScaleCluster{scaleCluster(t, Multi, 200, 1, 1, 1), scaleCluster(t, Single, 250, 1, 1, 1), nine}}
	if r.compare(); r.ScaleOut.GoalSeconds != 36 {
		t.Errorf("%+v", *r.ScaleOut)
	}
	for _, tc := range []struct {
		used, placed int
		want         string
	}{{4, 0, "9 nodes never: 4 nodes have replicas 8 5"}, {9, 20, "9 nodes 39 s 8 5"}, {9, 44, "9 nodes 44 s"}} {
		nine.Start.NodesWithReplicas, nine.Start.PlacedSeconds = tc.used, tc.placed
		nine.Start.judge(9, 1000)
		var table strings.Builder
		if err := render.Text(&table, &r); err != nil || !strings.Contains(strings.Join(strings.Fields(table.String()), " "), tc.want) {
			t.Errorf("no %q (%v) in:\n%s", tc.want, err, &table)
		}
	}
}

func TestRefusalsHaveAKnownOutcome(t *testing.T) {
	log := putLog{began: time.Now()}
	for _, err := range []error{nil, status.Error(codes.Unknown, rpctypes.ErrTooManyRequests.Error()), rpctypes.ErrNoSpace, rpctypes.ErrTimeout, rpctypes.ErrGRPCLeaderChanged, context.DeadlineExceeded} {
		log.add(err)
	}
	if log.failed != 5 || log.unknown != 3 {
		t.Errorf("%d failed and %d unknown, want 5 and 3", log.failed, log.unknown)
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
