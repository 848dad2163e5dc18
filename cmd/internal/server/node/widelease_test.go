package node

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
)

// meeting holds its first callers until all of them have arrived.
type meeting struct {
	missing atomic.Int64
	all     chan struct{}
}

func newMeeting(callers int64) *meeting {
	m := &meeting{all: make(chan struct{})}
	m.missing.Store(callers)
	return m
}

func (m *meeting) join(ctx context.Context) {
	if m.missing.Add(-1) == 0 {
		close(m.all)
	}
	select {
	case <-m.all:
	case <-ctx.Done():
	}
}

// wideCalls makes the checks of registrations wait for each other, and the registrations too. It counts round trips as
// if all regions were remote.
type wideCalls struct {
	*watchedCalls
	checks, attaches *meeting
	trips            atomic.Int64
}

func (s *wideCalls) Write(ctx context.Context, d pdpb.Descriptor, req *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	if req.Lease != nil && req.Lease.Op == regionpb.LeaseAttach {
		s.attaches.join(ctx)
	}
	return s.Client.Write(ctx, d, req)
}

func (s *wideCalls) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	s.trips.Add(1)
	if req.Leases && req.Lease != 0 {
		s.checks.join(ctx)
	}
	return s.Client.Read(ctx, d, req)
}

func (s *wideCalls) ReadRemote(ctx context.Context, regions []pdpb.Descriptor, request func(int) *regionpb.ReadRequest) []*regionpb.ReadResponse {
	s.trips.Add(1)
	responses := make([]*regionpb.ReadResponse, len(regions))
	for i, d := range regions {
		if resp, err := s.Client.Read(ctx, d, request(i)); err == nil {
			responses[i] = resp
		}
	}
	return responses
}

func TestWorkOfALeaseInManyRegions(t *testing.T) {
	t.Parallel()
	const regions = 8
	var keys, splits []string
	for i := range regions { // no two are adjacent, and none has a lease's record
		keys = append(keys, fmt.Sprintf("wide/%d/a", i), fmt.Sprintf("wide/%d/b", i))
		splits = append(splits, fmt.Sprintf("wide/%d/", i), fmt.Sprintf("wide/%d0", i))
	}
	c := newCluster(t, 1, splitAt(splits...))
	c.start(c.nodes...)
	n := c.nodes[0]
	for _, key := range keys { // a direct attempt needs every region's leader
		n.put(key, "")
	}
	connect := func(concurrent, pageBytes int64) (*router.Router, *wideCalls) {
		calls := &wideCalls{watchedCalls: &watchedCalls{Client: n.n.store.Client}, checks: newMeeting(concurrent), attaches: newMeeting(concurrent)}
		return router.New(n.n.oracle, calls, router.Options{RequestTimeout: patience, PageBytes: pageBytes}), calls
	}
	var lease int64
	grant := func(t *testing.T, r *router.Router) *pb.TxnRequest {
		lease++
		mustDo[mvcc.Revision](t)(r.LeaseGrant(within(t), lease, 600))
		req := &pb.TxnRequest{}
		for _, key := range keys {
			req.Success = append(req.Success, opPutLeased(key, lease))
		}
		return req
	}

	t.Run("regions register together", func(t *testing.T) {
		for _, locking := range []bool{false, true} {
			r, calls := connect(regions, 0)
			req := grant(t, r)
			req.Success[0].GetRequestPut().PrevKv = locking
			if _, err := r.Txn(within(t), req); err != nil {
				t.Fatalf("%d checks and %d registrations had not started: %v", calls.checks.missing.Load(), calls.attaches.missing.Load(), err)
			}
		}
	})
	t.Run("new leases need no lock requests", func(t *testing.T) {
		const txns = 12 // so many refusals would suspend direct attempts
		r, calls := connect(1, 0)
		permits := 0
		ctx := router.WithPermit(within(t), func(context.Context, pdpb.Fence) (pdpb.Fence, error) {
			permits++
			return pdpb.AnyFence, nil
		})
		for range txns {
			// The last transaction keeps a region's locks until that has applied it.
			mustDo[*pb.RangeResponse](t)(r.Range(within(t), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}))
			mustDo[*pb.TxnResponse](t)(r.Txn(ctx, grant(t, r)))
		}
		// The attempts, the checks and the registrations take one permit each.
		if locks := calls.locks.Load(); locks > 0 || permits > 3*txns {
			t.Errorf("%d transactions took %d lock requests and %d permits", txns, locks, permits)
		}
	})
	t.Run("keys are read in one batch", func(t *testing.T) {
		// The record takes one round trip. Tiny pages leave each region's second key out of the batch.
		for pageBytes, want := range map[int64]int64{0: 2, 1: 2 + regions} {
			r, calls := connect(1, pageBytes)
			mustDo[*pb.TxnResponse](t)(r.Txn(within(t), grant(t, r)))
			calls.trips.Store(0)
			_, got, _, err := r.LeaseLook(within(t), lease, true)
			if err != nil || !slices.EqualFunc(got, keys, func(a []byte, b string) bool { return string(a) == b }) {
				t.Errorf("keys %q, error %v", got, err)
			}
			if trips := calls.trips.Load(); trips != want {
				t.Errorf("%d round trips, want %d", trips, want)
			}
		}
	})
}
