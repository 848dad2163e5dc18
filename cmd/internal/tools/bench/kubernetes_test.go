package bench

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestSearchFindsTheLimit(t *testing.T) {
	for _, precision := range []float64{0.001, 0.15, 1} {
		for _, near := range []int{0, 120, 7000} {
			for _, limit := range []int{0, 100, 999, 1000, 7321, 99_999, 100_000} {
				o := DefaultKubeOptions()
				o.Precision = precision
				tried := map[int]bool{}
				s, err := SearchSizes(&o, near, func(nodes int) (*KubeTrial, error) {
					if tried[nodes] || len(tried) > 32 || nodes > o.MaxNodes {
						return nil, errors.New("needless trial")
					}
					tried[nodes] = true
					return &KubeTrial{Passed: nodes <= limit}, nil
				})
				if err != nil || s.Nodes > limit || float64(s.Nodes)*(1+precision) < float64(limit) || (s.FailedNodes == 0) != (limit == o.MaxNodes) {
					t.Errorf("limit %d, precision %g, near %d: found %d, failed at %d: %v", limit, precision, near, s.Nodes, s.FailedNodes, err)
				}
			}
		}
	}
}

func TestTrialVerdict(t *testing.T) {
	o := DefaultKubeOptions()
	for name, change := range map[string]func(*KubeTrial){
		"passes":      func(r *KubeTrial) { r.GeneratorLagP99 = 60 },
		"slow writes": func(r *KubeTrial) { r.WriteP99 = 100 },
		"generator":   func(r *KubeTrial) { r.WriteP99, r.GeneratorLagP99 = 100, 60 },
		"slow watch":  func(r *KubeTrial) { r.WatchLagP99 = 1000 },
		"no writes":   func(r *KubeTrial) { r.WritesPerSecond = 0 },
		"error":       func(r *KubeTrial) { r.Report.Errors = map[string]int64{"x": 1} },
		"unsent":      func(r *KubeTrial) { r.Report.Unsent = 1 },
		"interrupted": func(r *KubeTrial) { r.Report.Interrupted = true },
	} {
		r := &KubeTrial{WritesPerSecond: 1, WriteP99: 99, WatchLagP99: 999, Report: &Report{}}
		change(r)
		if r.judge(&o); r.Passed != (name == "passes") || r.GeneratorLimited != (name == "generator") {
			t.Errorf("%s: %s", name, r)
		}
	}
}

// Txn behaves as if every key had revision 7.
func (f *fakeStore) Txn(_ context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	current := &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{ModRevision: 7}}}
	return &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: 8}, Succeeded: r.Compare[0].GetModRevision() == 7,
		Responses: []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseRange{ResponseRange: current}}}}, nil
}

// A write that was due a minute ago meets a conflict, succeeds, and never reaches the watches.
func TestTrialAccounting(t *testing.T) {
	target, o := (&fakeStore{}).start(t), DefaultKubeOptions()
	o.WarmUp, o.Timeout = 0, time.Millisecond
	plane, err := NewControlPlane(target, o)
	if err != nil {
		t.Fatal(err)
	}
	conns, err := target.Dial(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer CloseAll(conns)
	run := &trial{ControlPlane: plane, nodes: 1, conns: conns, rec: newRecorder(opNames), base: time.Now().Add(-time.Minute), slowMax: never}
	if err := run.createEvent(t.Context(), job{}); err != nil {
		t.Fatal(err)
	}
	run.awaitEvents(t.Context())
	r := run.result(&Report{Seconds: 1})
	if r.WritesPerSecond != 1 || r.WriteP99 < 59_000 || r.Report.Kind("conflict").Count != 1 || r.Report.Errors["watch: events were not delivered"] != apiServers {
		t.Errorf("%s: %v", r, r.Report.Errors)
	}
}

func TestDocumentedWriteRate(t *testing.T) {
	run := &trial{ControlPlane: &ControlPlane{opts: DefaultKubeOptions()}, nodes: 1000}
	var rate float64
	for _, s := range run.sources() {
		rate += s.rate * float64(s.writes)
	}
	if math.Round(rate) != 303 {
		t.Errorf("1,000 nodes write %g times a second", rate)
	}
}

func TestRetryStopsAtPermanentErrors(t *testing.T) {
	errs := []error{rpctypes.ErrGRPCTimeout, rpctypes.ErrTooManyRequests, rpctypes.ErrNoSpace, nil}
	var failed atomic.Int64
	err := Retry(t.Context(), &failed, func(context.Context) error { return errs[failed.Load()] })
	if !errors.Is(err, rpctypes.ErrNoSpace) || failed.Load() != 2 {
		t.Errorf("%v after %d retries", err, failed.Load())
	}
}

func TestRangesAreEquallyLikely(t *testing.T) {
	l := &Load{Keys: Keys{Size: 4, Space: 1000, Dist: Dist{Kind: Sequential}}, RangeKeys: 200}
	c := &client{load: l, choose: l.Keys.Chooser(0, new(atomic.Int64))}
	seen := map[string]int{}
	for range l.Keys.Space {
		from, _ := c.span()
		if seen[from]++; seen[from] > 2 || from > "0800" {
			t.Fatalf("the range from %s was drawn %d times", from, seen[from])
		}
	}
}

// Braid begins to remove versions up to 7 s after a compaction, and etcd at once.
func TestTrialIncludesDeferredCompaction(t *testing.T) {
	o := DefaultKubeOptions()
	o.Duration = 8 * time.Second
	sources := (&trial{ControlPlane: &ControlPlane{opts: o}, nodes: 1000}).sources()
	compactions := sources[len(sources)-1]
	first := compactions.next() - o.WarmUp
	compactions.sent++
	if second := compactions.next() - o.WarmUp; first < 0 || first+7*time.Second >= o.Duration || second <= o.Duration {
		t.Errorf("compactions at %v and %v of %v", first, second, o.Duration)
	}
}

func TestOnlyLateRequestsCountAsUnsent(t *testing.T) {
	for slow, want := range []int64{1, 0} {
		tr := &trial{ControlPlane: &ControlPlane{opts: KubeOptions{Timeout: time.Second}}, base: time.Now()}
		tr.slow.Store(int64(slow))
		queue := make(chan job, 1)
		queue <- job{due: -time.Minute}
		close(queue)
		if tr.work(t.Context(), queue); tr.unsent.Load() != want {
			t.Errorf("stopped early: %t; %d unsent, want %d", tr.abandoned(), tr.unsent.Load(), want)
		}
	}
}
