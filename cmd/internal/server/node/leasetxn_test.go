package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/regionclient"
)

// watchedCalls counts a router's lock requests, single-region transactions and direct prepares, and runs a hook before its reads.
type watchedCalls struct {
	*regionclient.Client
	locks, txns, direct atomic.Int64
	beforeRead          func(*regionpb.ReadRequest)
}

func (s *watchedCalls) Lock(ctx context.Context, d pdpb.Descriptor, req *regionpb.LockRequest) (regionpb.LockGrant, error) {
	s.locks.Add(1)
	return s.Client.Lock(ctx, d, req)
}

func (s *watchedCalls) Write(ctx context.Context, d pdpb.Descriptor, req *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	if req.Txn != nil {
		s.txns.Add(1)
	}
	return s.Client.Write(ctx, d, req)
}

func (s *watchedCalls) PrepareDirect(ctx context.Context, store raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error)) {
	s.direct.Add(1)
	s.Client.PrepareDirect(ctx, store, req, reply)
}

func (s *watchedCalls) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if s.beforeRead != nil {
		s.beforeRead(req)
	}
	return s.Client.Read(ctx, d, req)
}

func (n *testNode) watchedRouter() (*router.Router, *watchedCalls) {
	calls := &watchedCalls{Client: n.n.store.Client}
	return router.New(n.n.oracle, calls, router.Options{RequestTimeout: patience}), calls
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
		// In one region five writes ask for tokens. Then one attempt finds the other leases and one commits,
		// unless a lock is busy.
		if tries := calls.txns.Load() + calls.locks.Load()/int64(len(prefixes)); tries > 10 {
			t.Errorf("a transaction in %d regions took %d tries", len(prefixes), tries)
		}
		if len(prefixes) == 1 && calls.direct.Load() > 0 {
			t.Error("a direct attempt followed a refusal for a lease")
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

// A transaction loses its locks to a leader change after it has read its compare, and before it reads its lease.
func TestTxnWithLostLocksReportsNoMissingLease(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"))
	c.start(c.nodes...)
	n, ctx := c.nodes[0], within(t)
	leases := pb.NewLeaseClient(n.conn)
	c.eventually("the scheduler is paused", func() bool { return n.n.membership.PauseScheduler(ctx, true) == nil })
	var lease int64
	for _, tc := range []struct {
		name      string
		meanwhile func()
		succeeded bool
	}{
		{"the compare turns false, and then the lease ends", func() {
			n.put("t", "changed")
			mustDo[*pb.LeaseRevokeResponse](t)(leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease}))
		}, false},
		{"a split separates the key from the lease's record", func() { n.splitNow("u") }, true},
	} {
		for lease++; string(regionpb.LeasePlace(lease)) < "u"; {
			lease++
		}
		mustDo[*pb.LeaseGrantResponse](t)(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: lease, TTL: 600}))
		r, calls := n.watchedRouter()
		var disturbed atomic.Bool
		calls.beforeRead = func(req *regionpb.ReadRequest) {
			if req.Lease == lease && !disturbed.Swap(true) {
				c.transferLeader("t")
				tc.meanwhile()
			}
		}
		unchanged := &pb.Compare{Key: []byte("t"), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: n.put("t", "")}}
		resp, err := r.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{unchanged}, Success: []*pb.RequestOp{opGet("a"), opPutLeased("t", lease)}})
		if err != nil || resp.Succeeded != tc.succeeded || !disturbed.Load() {
			t.Errorf("%s: got %v and error %v, want succeeded %v; the hook ran: %v", tc.name, resp, err, tc.succeeded, disturbed.Load())
		}
	}
}
