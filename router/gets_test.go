package router_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/internal/budget"
	"braid/internal/stage"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// gatherTime passes only once every goroutine of a test's bubble waits, so all gets that have begun meet.
const gatherTime = time.Millisecond

// getFixture is a router over the regions below and from "m". It records their reads, and is the router's scheduler.
type getFixture struct {
	*routertest.Store
	t      *testing.T
	router *router.Router
	// before, if set, runs at the start of each read, and may fail it.
	before func(context.Context, *regionpb.ReadRequest) error
	// slow, if set, says which keys wait so long for the disk that a shared read ends with them.
	slow func(key []byte) bool

	mu      sync.Mutex
	shared  [][]string // the keys of each shared read
	alone   int
	gathers int
	served  int
}

func withGetFixture(t *testing.T, test func(*testing.T, *getFixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &getFixture{Store: routertest.New("m"), t: t}
		f.router = router.New(f.Store, f, router.Options{GetScheduler: f, OnSharedRead: f.countServed})
		for _, key := range []string{"a", "b", "c", "x", "y"} {
			put(t, f.router, key, "value of "+key)
		}
		test(t, f)
	})
}

func (f *getFixture) Gather(context.Context) {
	f.mu.Lock()
	f.gathers++
	f.mu.Unlock()
	time.Sleep(gatherTime)
}

func (f *getFixture) Resume(context.Context) {}

func (f *getFixture) countServed(gets int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.served += gets
}

func (f *getFixture) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	f.record(req)
	if f.before != nil {
		if err := f.before(ctx, req); err != nil {
			return nil, err
		}
	}
	if f.slow == nil || !req.Gets {
		return f.Store.Read(ctx, d, req)
	}
	read := 1 + slices.IndexFunc(req.Keys, f.slow)
	if read == 0 || read == len(req.Keys) {
		return f.Store.Read(ctx, d, req)
	}
	part := *req
	part.Keys = req.Keys[:read]
	resp, err := f.Store.Read(ctx, d, &part)
	if err != nil {
		return nil, err
	}
	resp.More, resp.Resume = true, req.Keys[read]
	return resp, nil
}

func (f *getFixture) record(req *regionpb.ReadRequest) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !req.Gets {
		f.alone++
		return
	}
	var keys []string
	for _, key := range req.Keys {
		keys = append(keys, string(key))
	}
	f.shared = append(f.shared, keys)
}

func (f *getFixture) expectShared(want string) {
	f.t.Helper()
	if got := fmt.Sprint(f.shared); got != want {
		f.t.Errorf("the shared reads were %s, want %s", got, want)
	}
}

// pendingGet is a range on a goroutine of its own.
type pendingGet struct {
	req  *pb.RangeRequest
	done chan struct{}
	resp *pb.RangeResponse
	err  error
}

// send returns once the request waits or has ended.
func (f *getFixture) send(ctx context.Context, req *pb.RangeRequest) *pendingGet {
	g := &pendingGet{req: req, done: make(chan struct{})}
	go func() {
		defer close(g.done)
		g.resp, g.err = f.router.Range(ctx, req)
	}()
	synctest.Wait()
	return g
}

func (f *getFixture) get(ctx context.Context, key string) *pendingGet {
	return f.send(ctx, &pb.RangeRequest{Key: []byte(key)})
}

// expectAsAlone compares responses with those of a router that has no other requests.
func (f *getFixture) expectAsAlone(gets ...*pendingGet) {
	f.t.Helper()
	for _, g := range gets {
		<-g.done
		want, err := router.New(f.Store, f.Store, router.Options{}).Range(f.t.Context(), g.req)
		if err != nil || g.err != nil || !proto.Equal(g.resp, want) {
			f.t.Errorf("%v: got %.200v, %v; want %.200v, %v", g.req, g.resp, g.err, want, err)
		}
	}
}

func (f *getFixture) expectError(g *pendingGet, want error) {
	f.t.Helper()
	<-g.done
	if !errors.Is(g.err, want) {
		f.t.Errorf("%v: got %v, want %v", g.req, g.err, want)
	}
}

// burst sends gets that meet, and checks their responses.
func (f *getFixture) burst(keys ...string) {
	f.t.Helper()
	var gets []*pendingGet
	for _, key := range keys {
		gets = append(gets, f.get(f.t.Context(), key))
	}
	f.expectAsAlone(gets...)
}

func TestGetsOfARegionShareARead(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		if _, err := f.router.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("b")}); err != nil {
			t.Fatal(err)
		}
		limited := f.send(t.Context(), &pb.RangeRequest{Key: []byte("c"), Limit: 1}) // as from Kubernetes
		f.burst("x", "absent", "c", "b", "y", "a", "b", "z")
		f.expectAsAlone(limited)
		slices.SortFunc(f.shared, slices.Compare)
		f.expectShared("[[a absent b b c c] [x y z]]")
		if f.alone != 0 || f.served != 9 {
			t.Errorf("%d gets read alone, and %d were reported as shared", f.alone, f.served)
		}
	})
}

func TestBatchesAreBounded(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		f.burst(slices.Repeat([]string{"a"}, 96)...)
		if len(f.shared) != 3 || f.served != 96 {
			t.Errorf("%d shared reads served %d gets", len(f.shared), f.served)
		}
	})
}

func TestOtherRangesShareNothing(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		key := []byte("a")
		for _, req := range []*pb.RangeRequest{
			{Key: key, KeysOnly: true}, {Key: key, CountOnly: true}, {Key: key, MinModRevision: 3}, {Key: key, RangeEnd: []byte("c")},
		} {
			f.expectAsAlone(f.send(t.Context(), req), f.send(t.Context(), req))
		}
		if f.gathers != 0 {
			t.Errorf("%d of them waited for gets", f.gathers)
		}
	})
}

func TestGetsShareOnlyAtOnePoint(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		before := f.get(t.Context(), "a")
		rev := put(t, f.router, "a", "new")
		after := f.get(t.Context(), "a")
		past := f.send(t.Context(), &pb.RangeRequest{Key: []byte("a"), Revision: rev - 1})
		f.expectAsAlone(after, past)
		<-before.done
		f.expectShared("[]")
	})
}

func TestNoGetWaitsForAnotherRegion(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		f.before = func(ctx context.Context, req *regionpb.ReadRequest) error {
			if string(req.Span.Start) >= "m" {
				return nil
			}
			<-ctx.Done()
			return ctx.Err()
		}
		stuck := []*pendingGet{f.get(t.Context(), "a"), f.get(t.Context(), "b")}
		began := time.Now()
		f.burst("x", "y") // with the same read point
		f.burst("x", "y") // while the other read hangs
		if took := time.Since(began); took != 2*gatherTime {
			t.Errorf("the gets took %v", took)
		}
		for _, g := range stuck {
			f.expectError(g, router.ErrTimeout)
		}
	})
}

// With more regions than lanes, some have the same lane.
func TestRegionsOfOneLaneShareNothing(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		var keys []string
		for i := range 600 {
			keys = append(keys, fmt.Sprintf("z%03d", i))
		}
		f.Store = routertest.New(keys...) // all at one epoch
		f.router = router.New(f.Store, f, router.Options{GetScheduler: f})
		f.burst(keys...)
		f.expectShared("[]")
	})
}

func TestSerializableAndPastGetsShareReads(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		past := put(t, f.router, "a", "old")
		put(t, f.router, "a", "new")
		put(t, f.router, "absent", "until now")
		for _, serializable := range []bool{false, true} {
			for _, rev := range []int64{0, past} {
				f.shared = nil
				f.expectAsAlone(
					f.send(t.Context(), &pb.RangeRequest{Key: []byte("a"), Revision: rev, Serializable: serializable}),
					f.send(t.Context(), &pb.RangeRequest{Key: []byte("absent"), Revision: rev, Serializable: serializable}))
				f.expectShared("[[a absent]]")
			}
		}
	})
}

func TestBatchSurvivesACompaction(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		first, last := f.get(t.Context(), "a"), f.get(t.Context(), "c")
		f.Overtake()
		f.expectAsAlone(first, last)
		f.expectShared("[[a c]]")
	})
}

// Sorting by value reads the value, and removes it from the result afterwards.
func TestGetsOfOneKeyHaveResultsOfTheirOwn(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		keyOnly := &pb.RangeRequest{Key: []byte("a"), KeysOnly: true, SortTarget: pb.RangeRequest_VALUE}
		f.expectAsAlone(f.send(t.Context(), keyOnly), f.get(t.Context(), "a"), f.send(t.Context(), keyOnly))
		f.expectShared("[[a a a]]")
	})
}

func TestEachGetNeedsItsPermit(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		errDenied := errors.New("denied")
		denied := router.WithPermit(t.Context(), func(context.Context, pdpb.Fence) (pdpb.Fence, error) { return 0, errDenied })
		first, refused, last := f.get(t.Context(), "a"), f.get(denied, "b"), f.get(t.Context(), "c")
		f.expectError(refused, errDenied)
		f.expectAsAlone(first, last)
		f.expectShared("[[a c]]")
	})
}

func TestEachGetHasItsDeadline(t *testing.T) {
	const readTime = time.Second
	for hasty := range 2 { // the get that reads for the batch, or the other
		withGetFixture(t, func(t *testing.T, f *getFixture) {
			f.before = func(ctx context.Context, _ *regionpb.ReadRequest) error {
				select {
				case <-time.After(readTime):
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			short, cancel := context.WithTimeout(t.Context(), readTime/2)
			defer cancel()
			contexts := []context.Context{t.Context(), t.Context()}
			contexts[hasty] = short
			began := time.Now()
			gets := []*pendingGet{f.get(contexts[0], "a"), f.get(contexts[1], "b")}
			f.expectError(gets[hasty], context.DeadlineExceeded)
			if took := time.Since(began); took != readTime/2 {
				t.Errorf("get %d failed after %v", hasty, took)
			}
			f.expectAsAlone(gets[1-hasty])
			f.expectShared("[[a b]]")
		})
	}
}

func TestEachGetHasItsMemory(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		const size = 100 << 10
		put(t, f.router, "b", strings.Repeat("v", size))
		ample := budget.NewContext(t.Context(), budget.NewPool(budget.Limits{Shared: 8 * size, Max: 8 * size}))
		small := budget.NewContext(t.Context(), ample.Account.Pool)
		tight := budget.NewContext(t.Context(), budget.NewPool(budget.Limits{Shared: size / 2, Max: size}))
		gets := []*pendingGet{f.get(small, "a"), f.get(ample, "b")}
		f.expectAsAlone(gets...)
		for i, ctx := range []*budget.Context{small, ample} {
			if got, want := ctx.Account.Bytes(), budget.Cost(gets[i].resp.Kvs...); got != want {
				t.Errorf("%v is charged %d bytes, want %d", gets[i].req, got, want)
			}
		}
		tooLarge, other := f.get(tight, "b"), f.get(t.Context(), "a")
		f.expectError(tooLarge, budget.ErrTooLarge)
		f.expectAsAlone(other)
		f.expectShared("[[a b] [a b]]")
	})
}

func TestEachGetRecordsTheWaitsOfItsBatch(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		f.before = func(ctx context.Context, _ *regionpb.ReadRequest) error {
			defer stage.Begin(ctx, stage.CatchUp).End()
			time.Sleep(time.Second)
			return nil
		}
		first, second := stage.Start(t.Context(), stage.Admission), stage.Start(t.Context(), stage.Admission)
		f.expectAsAlone(f.get(first, "a"), f.get(second, "b"), f.get(t.Context(), "c"))
		f.expectShared("[[a b c]]")
		time.Sleep(time.Minute) // shows a wait that has not ended
		for i, trace := range []*stage.Trace{first, second} {
			if got := trace.Finish().Totals[stage.CatchUp]; got != time.Second {
				t.Errorf("get %d waited %v for its replica", i, got)
			}
		}
	})
}

func TestAGetHasOnlyItsOwnError(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		errRead := regionpb.ErrorOf(regionpb.TooManyRequests)
		f.before = func(_ context.Context, req *regionpb.ReadRequest) error {
			if req.Span.Contains([]byte("b")) {
				return errRead
			}
			return nil
		}
		first, failing, last := f.get(t.Context(), "a"), f.get(t.Context(), "b"), f.get(t.Context(), "c")
		f.expectError(failing, errRead)
		f.expectAsAlone(first, last)
		f.expectShared("[[a b c]]")
	})
}

func TestBatchSurvivesASplit(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		first, last := f.get(t.Context(), "a"), f.get(t.Context(), "c")
		f.Split("b")
		f.expectAsAlone(first, last)
		f.expectShared("[[a c]]")
	})
}

// A response may end within the gets of one key.
func TestGetsBeyondAResponseReadAlone(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		f.ReplyBytesMax = 2 * int64(len("a"+"value of a"))
		f.burst("a", "b", "b", "c")
		if f.served != 1 || f.alone != 3 {
			t.Errorf("%d gets were served together, and %d alone", f.served, f.alone)
		}
	})
}

func TestSharingPausesWhileItFails(t *testing.T) {
	const gets = 4096
	for _, c := range []struct {
		name  string
		burst []string
		bytes int64
	}{
		{"lone gets", []string{"a"}, 0},
		{"responses that end early", []string{"a", "b", "c", "a"}, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			withGetFixture(t, func(t *testing.T, f *getFixture) {
				f.ReplyBytesMax = c.bytes
				for range gets / len(c.burst) {
					f.burst(c.burst...)
				}
				if f.gathers > gets/200 {
					t.Errorf("%d gets made %d attempts to share", gets, f.gathers)
				}
				f.ReplyBytesMax, f.served = 0, 0
				f.burst("x", "y")
				if f.served != 2 {
					t.Error("the pause covers another region")
				}
				for range gets / 2 {
					f.burst("a", "b")
				}
				if f.served < gets*3/4 {
					t.Errorf("afterwards, %d of %d gets shared a read", f.served, gets)
				}
			})
		})
	}
}

func TestSlowReadsDoNotEndSharing(t *testing.T) {
	const settling, bursts, burstGets = 16, 64, 64
	for _, c := range []struct {
		slowEvery          int
		sharedMin, lateMax float64 // parts of the gets; a late one has waited for a batch that did not serve it
	}{{50, 0.8, 0.15}, {10, 0.6, 0.3}, {1, 0, 0.04}} {
		t.Run(fmt.Sprint("one in ", c.slowEvery), func(t *testing.T) {
			withGetFixture(t, func(t *testing.T, f *getFixture) {
				random, slow := rand.New(rand.NewPCG(1, 2)), map[string]bool{}
				f.slow = func(key []byte) bool { return slow[string(key)] }
				for burst := range settling + bursts {
					if burst == settling {
						f.shared, f.served = nil, 0
					}
					keys := make([]string, burstGets)
					for i := range keys {
						keys[i] = fmt.Sprint("a", i)
						slow[keys[i]] = random.IntN(c.slowEvery) == 0
					}
					f.burst(keys...)
				}
				batched := len(slices.Concat(f.shared...))
				shared, late := float64(f.served)/(bursts*burstGets), float64(batched-f.served)/(bursts*burstGets)
				if shared < c.sharedMin || late > c.lateMax {
					t.Errorf("%.2f of the gets shared a read, and %.2f waited in vain", shared, late)
				}
			})
		})
	}
}

// On a busy node, the gets of one read point wake together, and single ones arrive between those bursts.
func TestLoneGetsDoNotEndSharing(t *testing.T) {
	withGetFixture(t, func(t *testing.T, f *getFixture) {
		random, gets := rand.New(rand.NewPCG(1, 2)), 0
		for range 1000 {
			keys := []string{"a"}
			if random.IntN(2) == 0 {
				keys = []string{"a", "b", "c", "a", "b", "c"}
			}
			f.burst(keys...)
			gets += len(keys)
		}
		if f.served < gets/2 {
			t.Errorf("%d of %d gets shared a read", f.served, gets)
		}
	})
}
