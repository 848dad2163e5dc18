package limit

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/limit/limitpb"
	"braid/pd/pdpb"
	"braid/router"
)

// newEnforcer has a store in which the keys that end in "old" have 2,000 bytes.
func newEnforcer(limits ...*limitpb.Limit) *enforcer {
	e := &enforcer{origin: time.Now(), buckets: map[string]*bucket{}, cfg: Config{
		Permit: router.CheckPermit, WaitingMax: 400, RequestTimeout: 8 * time.Second,
		Range: func(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
			if !strings.HasSuffix(string(r.Key), "old") {
				return &pb.RangeResponse{}, nil
			} else if r.KeysOnly {
				return &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{}}}, nil
			}
			return &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, 2000)}}}, nil
		},
	}}
	e.update(&limitpb.Update{Limits: limits})
	return e
}

func putOf(key string, size int) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)}
}

func fullQuota() *limitpb.Limit {
	l := sized("/*/", 1000)
	l.Usage = &limitpb.Usage{Full: map[string]int64{`"/full/"`: 1999, `"/twice/"`: 2000, `"/\x1b\xff/"`: 1000}}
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
		{putOf("/twice/old", 0), true},
		{putOf("/twice/old", 2000), true},
		{putOf("/twice/old", 2001), false},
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

func TestRequestsWaitForTheRateBeforeTheyAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEnforcer(&limitpb.Limit{Pattern: "/*/", Values: &limitpb.Values{Rate: 10}})
		ask := func(ctx context.Context, key string) (time.Duration, error) {
			began := time.Now()
			_, _, err := e.Flow(ctx, []byte(key), 1)
			return time.Since(began), err
		}
		var wg sync.WaitGroup
		waits, errs := make([]time.Duration, 120), make([]error, 120)
		for i := range waits {
			wg.Go(func() { waits[i], errs[i] = ask(t.Context(), "/a/k") })
			synctest.Wait()
		}
		if waited, err := ask(t.Context(), "/b/k"); waited != 0 || err != nil {
			t.Errorf("another child: %v after %v", err, waited)
		}
		if _, err := ask(denied(t.Context()), "/a/k"); err != errDenied {
			t.Errorf("a user without permission gets %v", err)
		}
		wg.Wait()
		for i, waited := range waits {
			want, wantErr := time.Duration(max(i-10, 0))*100*time.Millisecond, error(nil)
			if i >= 110 { // beyond the waiting room
				want, wantErr = 0, rpctypes.ErrTooManyRequests
			} else if i >= 70 {
				want, wantErr = 6*time.Second, rpctypes.ErrTooManyRequests
			}
			if errs[i] != wantErr || (waited-want).Abs() > 110*time.Millisecond {
				t.Errorf("request %d: %v after %v, want %v after %v", i, errs[i], waited, wantErr, want)
			}
		}

		e.Done([]byte("/c/"), nil, &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, 20*bytesPerUnit)}}})
		if waited, err := ask(t.Context(), "/c/k"); err != nil || waited.Round(time.Second) != time.Second {
			t.Errorf("after a large read: %v after %v", err, waited)
		}
		e.Done([]byte("/c/"), nil, &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, 400*bytesPerUnit)}}})
		if waited, err := ask(t.Context(), "/c/k"); err != nil || waited.Round(time.Second) != debtMax {
			t.Errorf("after a huge read: %v after %v", err, waited)
		}
		if _, _, err := e.Flow(t.Context(), []byte("/c/k"), 400); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, func() { e.update(&limitpb.Update{}) })
		if _, err := ask(t.Context(), "/c/k"); err != nil || e.waiting != 0 {
			t.Errorf("after the limit was removed: %v, with %d units waiting", err, e.waiting)
		}
	})
}

func TestAUserWithoutPermissionCannotSpendTheRate(t *testing.T) {
	e := newEnforcer(&limitpb.Limit{Pattern: "/*/", Values: &limitpb.Values{Rate: 10}})
	if _, _, err := e.Flow(t.Context(), []byte("/a/k"), 1); err != nil {
		t.Fatal(err)
	}
	_, _, large := e.Flow(denied(t.Context()), []byte("/a/k"), 400)
	_, _, unused := e.Flow(denied(t.Context()), []byte("/b/k"), 1)
	if large != errDenied || unused != errDenied || len(e.buckets) != 1 || e.buckets["/a/"].used != 1 {
		t.Errorf("%v and %v, with %d buckets and %+v", large, unused, len(e.buckets), e.buckets["/a/"])
	}
}

func TestAdmissionDoesNotAllocate(t *testing.T) {
	e, put := newEnforcer(&limitpb.Limit{Pattern: "/a/*/", Values: &limitpb.Values{Size: 1 << 40, Rate: 1 << 40}}), putOf("/a/b/c", 10)
	if n := testing.AllocsPerRun(100, func() {
		_, _, err := e.Flow(t.Context(), put.Key, 1)
		if err != nil || e.Check(t.Context(), put) != nil {
			t.Fatal("refused")
		}
		e.Done(put.Key, put, nil)
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
