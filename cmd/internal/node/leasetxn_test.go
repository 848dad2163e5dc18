package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/regionclient"
)

// watchedCalls counts a router's lock requests and single-region transactions, and runs a hook before its reads.
type watchedCalls struct {
	*regionclient.Client
	locks, txns atomic.Int64
	beforeRead  func(*regionpb.ReadRequest)
}

func (s *watchedCalls) Lock(ctx context.Context, d pdpb.Descriptor, req *regionpb.LockRequest) (regionpb.LockGrant, error) {
	s.locks.Add(1)
	return s.Client.Lock(ctx, d, req)
}

func (s *watchedCalls) Write(ctx context.Context, expired <-chan struct{}, d pdpb.Descriptor, req *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	if req.Txn != nil {
		s.txns.Add(1)
	}
	return s.Client.Write(ctx, expired, d, req)
}

func (s *watchedCalls) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if s.beforeRead != nil {
		s.beforeRead(req)
	}
	return s.Client.Read(ctx, d, req)
}

func (n *testNode) watchedRouter() (*router.Router, *watchedCalls) {
	calls := &watchedCalls{Client: n.n.store.Client}
	return router.New(n.n.oracle, calls, router.Options{RequestTimeout: patience, Level: n.n.oracle.Level}), calls
}

func opPutLeased(key string, lease int64) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Lease: lease}}}
}

func TestTxnRegistersItsLeasesTogether(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("d", "h", "m", "s"))
	c.start(c.nodes...)
	n, ctx := c.nodes[0], within(t)
	var last int64
	grant := func() int64 {
		last++
		mustDo[*pb.LeaseGrantResponse](t)(pb.NewLeaseClient(n.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: last, TTL: 600}))
		return last
	}
	for _, prefixes := range [][]string{accounts, {"b"}} { // one prefix per region
		shared, req := grant(), &pb.TxnRequest{}
		for i := range 120 {
			lease := shared
			if i%2 == 0 {
				lease = grant()
			}
			req.Success = append(req.Success, opPutLeased(fmt.Sprint(prefixes[i%len(prefixes)], i), lease))
		}
		r, calls := n.watchedRouter()
		mustDo[*pb.TxnResponse](t)(r.Txn(ctx, req))
		// Two writes meet two leases, one attempt finds the others, and one commits. A busy lock may add attempts.
		if tries := calls.txns.Load() + calls.locks.Load()/int64(len(prefixes)); tries > 7 {
			t.Errorf("a transaction in %d regions took %d tries", len(prefixes), tries)
		}
		for _, op := range req.Success {
			put := op.GetRequestPut()
			if kvs := mustDo[*pb.RangeResponse](t)(n.kv.Range(ctx, &pb.RangeRequest{Key: put.Key})).Kvs; len(kvs) != 1 || kvs[0].Lease != put.Lease {
				t.Errorf("key %s is %v, want lease %d", put.Key, kvs, put.Lease)
			}
		}
	}
	for id := range last {
		mustDo[*pb.LeaseRevokeResponse](t)(pb.NewLeaseClient(n.conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id + 1}))
	}
	if left := mustDo[*pb.RangeResponse](t)(n.kv.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})).Kvs; len(left) > 0 {
		t.Errorf("keys outlived their leases: %v", left)
	}

	// As in etcd, the first operation that fails decides the error, wherever the lease's record is.
	noKey := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("absent"), IgnoreValue: true}}}
	const noLease = 1 << 40
	for _, key := range accounts {
		_, err := n.kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{opPutLeased("z", grant()), opPutLeased(key, noLease), noKey}})
		errIs(t, "a missing lease before a missing key", err, rpctypes.ErrGRPCLeaseNotFound)
		_, err = n.kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{opPutLeased("z", grant()), noKey, opPutLeased(key, noLease)}})
		errIs(t, "a missing key before a missing lease", err, rpctypes.ErrGRPCKeyNotFound)
	}
}

// A transaction loses its lock to a leader change, and a split then separates its key from the lease's record.
func TestTxnFindsItsLeaseAcrossASplit(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"))
	c.start(c.nodes...)
	n, ctx := c.nodes[0], within(t)
	c.eventually("the scheduler is paused", func() bool { return n.n.membership.PauseScheduler(ctx, true) == nil })
	lease := int64(1)
	for string(regionpb.LeasePlace(lease)) < "u" {
		lease++
	}
	mustDo[*pb.LeaseGrantResponse](t)(pb.NewLeaseClient(n.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: lease, TTL: 600}))
	r, calls := n.watchedRouter()
	var split atomic.Bool
	calls.beforeRead = func(req *regionpb.ReadRequest) {
		if req.Lease == lease && !split.Swap(true) {
			c.transferLeader("t")
			n.splitNow("u")
		}
	}
	if _, err := r.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{opGet("a"), opPutLeased("t", lease)}}); err != nil || !split.Load() {
		t.Errorf("the transaction returned %v; the region was split: %v", err, split.Load())
	}
}
