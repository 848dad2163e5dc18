package limit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/usage"
	"braid/cmd/internal/server/usage/usagepb"
	"braid/gateway"
	"braid/gateway/admission"
	"braid/leasesvc"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/router"
)

// fakeGate reports the same use each time, and keeps the last shares.
type fakeGate struct {
	uses   []admission.Use
	shares map[string]float64
}

func (g *fakeGate) TakeUse() []admission.Use            { return g.uses }
func (g *fakeGate) SetShares(shares map[string]float64) { g.shares = shares }

// testConfig has a store in which the keys that end in "old" have 2,000 bytes. A lease's id is its TTL.
func testConfig(gate *fakeGate) Config {
	return Config{
		Permit: router.CheckPermit, RequestTimeout: 8 * time.Second, Gate: func() Gate { return gate }, Logger: zap.NewNop(),
		Range: func(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
			if !strings.HasSuffix(string(r.Key), "old") {
				return &pb.RangeResponse{}, nil
			} else if r.KeysOnly {
				return &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{}}}, nil
			}
			return &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, 2000)}}}, nil
		},
		TimeToLive: func(_ context.Context, id int64, _ bool) (leasesvc.Info, mvcc.Revision, error) {
			if id < 0 {
				return leasesvc.Info{}, 0, leasesvc.ErrNotFound
			}
			return leasesvc.Info{TTL: id}, 0, nil
		},
	}
}

func newEnforcer(limits ...*limitpb.Limit) *enforcer {
	e := &enforcer{origin: time.Now(), cfg: testConfig(&fakeGate{})}
	e.update(&limitpb.Update{Limits: limits})
	return e
}

func putOf(key string, size int) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)}
}

func leased(put *pb.PutRequest, ttl int64) *pb.PutRequest {
	put.Lease = ttl
	return put
}

func fullQuota() *limitpb.Limit {
	l := sized("/*/", 1000)
	l.Usage = &limitpb.Usage{
		Full: map[string]int64{`"/full/"`: 1999, `"/spent/"`: 5000 + allowanceMin, `"/\x1b\xff/"`: 1 << 30},
		Base: map[string]int64{`"/full/"`: 1500, `"/spent/"`: 5000, `"/\x1b\xff/"`: 1 << 30},
	}
	return l
}

var errDenied = errors.New("denied")

func denied(ctx context.Context) context.Context {
	return router.WithPermit(ctx, func(context.Context, pdpb.Fence) (pdpb.Fence, error) { return 0, errDenied })
}

func TestWhatAFullPrefixServes(t *testing.T) {
	e := newEnforcer(fullQuota(), sized("/full/inner/", 1000))
	otherwise := func(op *pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Failure: []*pb.RequestOp{op}} }
	nested := func(r *pb.PutRequest) proto.Message {
		return otherwise(&pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: otherwise(&pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}})}})
	}
	for i, tc := range []struct {
		req    proto.Message
		served bool
	}{
		{putOf("/full/new", 0), false},
		{putOf("/full/old", 10), true},
		{putOf("/full/old", 3024), true},
		{putOf("/full/old", 3025), false},
		{putOf("/spent/old", 0), true},
		{putOf("/spent/old", 2000), true},
		{putOf("/spent/old", 2001), false},
		{leased(putOf("/full/masterleases/10.0.0.1", 100), 15), true},
		{leased(putOf("/full/lock", 0), shortTTL), true},
		{leased(putOf("/full/event", 100), shortTTL+1), false},
		{leased(putOf("/full/large", growthMax), 15), false},
		{leased(putOf("/full/no-such-lease", 0), -1), true},
		{leased(putOf("/spent/lock", 0), 15), false},
		{putOf("/\x1b\xff/old", 2100), true}, // far beyond a quota that was set later
		{putOf("/other/new", 5000), true},
		{putOf("/full/inner/new", 5000), true},
		{putOf("/\x1b\xff/new", 1), false},
		{&pb.DeleteRangeRequest{Key: []byte("/full/old")}, true},
		{nested(putOf("/full/old", 3024)), true},
		{nested(putOf("/full/new", 1)), false},
	} {
		err := e.Check(t.Context(), tc.req)
		if (err == nil) != tc.served || err != nil && (status.Code(err) != codes.ResourceExhausted || strings.ContainsRune(err.Error(), 0x1b)) {
			t.Errorf("case %d: %v", i, err)
		}
	}
	if got, want := status.Convert(e.Check(t.Context(), putOf("/full/new", 1))).Message(), `braid: prefix quota exceeded: "/full/" holds 2.0 KiB of 1000 B`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if err := e.Check(denied(t.Context()), putOf("/full/new", 1)); err != errDenied {
		t.Errorf("a user without permission gets %v", err)
	}
}

func TestANodeKeepsWhatANewLeaderDoesNotKnow(t *testing.T) {
	e := newEnforcer(fullQuota())
	for i, tc := range []struct {
		size   int64
		usage  *limitpb.Usage
		served bool
	}{{1000, nil, false}, {5000, nil, true}, {1000, nil, false}, {1000, &limitpb.Usage{}, true}} {
		l := sized("/*/", tc.size)
		l.Usage = tc.usage
		if c := e.update(&limitpb.Update{Limits: []*limitpb.Limit{l}}); (len(c.Full) == 3) != (tc.usage == nil) {
			t.Errorf("step %d: the leader is told of %v", i, c.Full)
		}
		if err := e.Check(t.Context(), putOf("/full/new", 1)); (err == nil) != tc.served {
			t.Errorf("step %d: %v", i, err)
		}
	}
	if e.update(&limitpb.Update{}); e.Active() {
		t.Error("active without limits")
	}
}

func TestANodeThatMissedALeadersFirstRoundStillReportsFullPrefixes(t *testing.T) {
	e := newEnforcer(fullQuota())
	for _, known := range []bool{true, false} {
		l := sized("/*/", 1000)
		l.Usage = &limitpb.Usage{Partial: true}
		c := e.update(&limitpb.Update{Term: 2, Limits: []*limitpb.Limit{l}})
		if err := e.Check(t.Context(), putOf("/full/new", 1)); (len(c.Full) == 3) != known || (err != nil) != known {
			t.Errorf("first update of the term: %t; the leader is told of %v, and a put gets %v", known, c.Full, err)
		}
	}
}

func TestPutsAreReportedOnce(t *testing.T) {
	e, u := newEnforcer(), &limitpb.Update{Limits: []*limitpb.Limit{sized("/a/*/", 1000)}}
	u.Limits[0].Usage = &limitpb.Usage{}
	if !e.update(u).Missed {
		t.Error("a node that had no limits does not say so")
	}
	e.Done(nil, putOf("/a/b/k", 100), nil)
	e.Done(nil, putOf("/b/k", 100), nil)
	if first, second := e.update(u), e.update(u); first.Missed || len(first.Put) != 1 || first.Put[`"/a/b/"`] != 6+100+32 || len(second.Put) != 0 {
		t.Errorf("got %v, then %v", first, second)
	}
	for i := range prefixesMax + 1 {
		e.Done(nil, putOf(fmt.Sprint("/a/", i, "/k"), 0), nil)
	}
	if c := e.update(u); !c.Missed || len(c.Put) != prefixesMax {
		t.Errorf("%d prefixes were counted, and missed is %t", len(c.Put), c.Missed)
	}
}

func TestTenantsAndFlows(t *testing.T) {
	rated := func(pattern string, rate, weight int64) *limitpb.Limit {
		return &limitpb.Limit{Pattern: pattern, Values: &limitpb.Values{Rate: rate, Weight: weight}}
	}
	e := newEnforcer(rated("/t/*/", 100, 0), rated("/t/a/events/", 20, 0), rated("/t/a/leases/system/", 0, 8), rated("/w/", 0, 2))
	for key, want := range map[string]string{
		"/t/a/health":          "/t/a/ /t/a/ 100 0",
		"/t/a/pods/ns/p":       "/t/a/ /t/a/pods/ 100 0",
		"/t/b/pods/":           "/t/b/ /t/b/pods/ 100 0",
		"/t/a/events/ns/e":     "/t/a/events/ /t/a/events/ns/ 20 0",
		"/t/a/leases/system/l": "/t/a/ /t/a/leases/system/ 100 8",
		"/w/k":                 "  0 0",
	} {
		c, _ := e.Rate([]byte(key))
		if got := fmt.Sprintf("%s %s %v %d", c.Tenant, c.Flow, c.Share, c.Weight); got != want {
			t.Errorf("%s: got %q, want %q", key, got, want)
		}
	}
}

func TestTheGateLearnsOfSharesAndRemovedRates(t *testing.T) {
	gate := &fakeGate{uses: []admission.Use{{Tenant: "/a/", Share: 50, Units: 30, Waited: 9, Refused: 7, Backlog: 500}, {Tenant: "/gone/"}}}
	s := &Service{enforcer: enforcer{origin: time.Now(), cfg: testConfig(gate)}}
	u := &limitpb.Update{Members: 2, Limits: []*limitpb.Limit{{Pattern: "/a/", Values: &limitpb.Values{Rate: 100}}}}
	u.Demand = s.update(u).Demand
	s.update(u)
	if want := map[string]float64{"/a/": 100, "/gone/": 0}; !maps.Equal(gate.shares, want) {
		t.Errorf("shares %v, want %v", gate.shares, want)
	}
	if got := s.Tenants(); len(got) != 1 || got[0].Prefix != "/a/" || got[0].Rate != 100 || got[0].RefusedPerSecond < 0.7 || !strings.Contains(got[0].Describe(), "needs 5 s of its rate") {
		t.Errorf("tenants: %v", got)
	}
}

func TestAnOvertakenUpdateIsIgnored(t *testing.T) {
	e := newEnforcer()
	e.update(&limitpb.Update{Term: 3, Sequence: 8})
	for _, late := range []*limitpb.Update{{Term: 3, Sequence: 7}, {Term: 2, Sequence: 99}} {
		late.Limits = []*limitpb.Limit{fullQuota()}
		if e.update(late); e.Active() {
			t.Errorf("the removed limit is back after %v", late)
		}
	}
	if e.update(&limitpb.Update{Term: 4, Sequence: 1, Limits: []*limitpb.Limit{fullQuota()}}); !e.Active() {
		t.Error("a new leader with a lower sequence is ignored")
	}
}

func TestANodeWithoutUpdatesChecksForItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Service{enforcer: enforcer{origin: time.Now(), cfg: testConfig(&fakeGate{})}}
		w, get := newWorld(t), s.cfg.Range
		var mu sync.Mutex
		var stored []*mvccpb.KeyValue
		var readErr error
		s.cfg.Scan = func(_ context.Context, q usage.Query) (*usagepb.Report, error) {
			mu.Lock()
			defer mu.Unlock()
			return w.read(q)
		}
		s.cfg.Range = func(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
			if len(r.RangeEnd) == 0 {
				return get(ctx, r)
			}
			mu.Lock()
			defer mu.Unlock()
			return &pb.RangeResponse{Kvs: stored}, readErr
		}
		s.update(&limitpb.Update{Limits: []*limitpb.Limit{fullQuota()}})
		go s.verifyWhileUnheard(t.Context())
		for _, step := range []struct {
			name         string
			change       func()
			active, full bool
		}{
			{"no quorum", func() { readErr = errors.New("timeout") }, true, true},
			{"still full", func() {
				stored, readErr = []*mvccpb.KeyValue{{Key: []byte(gateway.LimitsPrefix + "/*/"), Value: []byte(`{"size":1000}`)}}, nil
				w.put("/full/k", 1500)
			}, true, true},
			{"a region is missing", func() { w.missing = "/full/" }, true, true},
			{"emptied", func() { w.delete("/full/") }, true, false},
			{"removed", func() { stored = nil }, false, false},
		} {
			mu.Lock()
			step.change()
			mu.Unlock()
			time.Sleep(3 * staleAfter)
			if err := s.Check(t.Context(), putOf("/full/new", 1)); s.Active() != step.active || (err != nil) != step.full {
				t.Errorf("%s: active is %t, and a put gets %v", step.name, s.Active(), err)
			}
		}
	})
}

func TestMetricsCanOmitNames(t *testing.T) {
	for _, omit := range []bool{false, true} {
		gate := &fakeGate{uses: []admission.Use{{Tenant: "/secret/b/", Refused: 7}, {Tenant: "/secret/c/", Refused: 1}}}
		s := &Service{enforcer: enforcer{origin: time.Now(), cfg: testConfig(gate)}}
		fuller, other := sized("/secret/a/", 100), sized("/secret/*/", 1000)
		fuller.Usage, other.Usage, other.Values.Rate = &limitpb.Usage{Largest: 90}, &limitpb.Usage{Largest: 500}, 10
		s.update(&limitpb.Update{Limits: []*limitpb.Limit{fuller, other}})
		s.stored.Store(&limitpb.ListResponse{})
		families, err := s.Metrics(!omit).Gather()
		if err != nil {
			t.Fatal(err)
		}
		var lines []string
		for _, f := range families {
			for _, m := range f.Metric {
				lines = append(lines, fmt.Sprintf("%s{%s} %v", f.GetName(), m.Label[0].GetValue(), m.GetGauge().GetValue()+m.GetCounter().GetValue()))
			}
		}
		want := []string{"braid_limit_used_bytes{/secret/a/} 90", "braid_tenant_rate_refused_per_second{/secret/b/} 0.7"}
		if omit {
			want = []string{"braid_limit_used_bytes{} 90", "braid_limit_size_bytes{} 100", "braid_limit_rate_refused_total{} 8", "braid_tenant_rate_refused_per_second{} 0.7"}
		}
		missing := slices.ContainsFunc(want, func(line string) bool { return !slices.Contains(lines, line) })
		if text := strings.Join(lines, "\n"); missing || strings.Contains(text, "secret") == omit {
			t.Errorf("omit %t: want %q in\n%s", omit, want, text)
		}
	}
}

func TestTheEnforcerDoesNotAllocate(t *testing.T) {
	e, put := newEnforcer(&limitpb.Limit{Pattern: "/a/*/", Values: &limitpb.Values{Size: 1 << 40, Rate: 1 << 40}}), putOf("/a/b/c", 10)
	if n := testing.AllocsPerRun(100, func() {
		if _, rated := e.Rate(put.Key); !rated || e.Check(t.Context(), put) != nil {
			t.Fatal("refused")
		}
		e.Done(put.Key, put, nil)
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
