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

// countedLocks counts a router's lock requests.
type countedLocks struct {
	*regionclient.Client
	requests atomic.Int64
}

func (s *countedLocks) Lock(ctx context.Context, d pdpb.Descriptor, req *regionpb.LockRequest) (regionpb.LockGrant, error) {
	s.requests.Add(1)
	return s.Client.Lock(ctx, d, req)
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
	shared, req := grant(), &pb.TxnRequest{}
	for i := range 120 {
		lease := shared
		if i%2 == 0 {
			lease = grant()
		}
		req.Success = append(req.Success, opPutLeased(fmt.Sprint(accounts[i%len(accounts)], i), lease))
	}
	locks := &countedLocks{Client: n.n.store.Client}
	r := router.New(n.n.oracle, locks, router.Options{RequestTimeout: patience, Level: n.n.oracle.Level})
	mustDo[*pb.TxnResponse](t)(r.Txn(ctx, req))
	// One attempt finds what is missing and one commits. A busy lock or a slow machine may add a few.
	if attempts := locks.requests.Load() / int64(len(accounts)); attempts > 5 {
		t.Errorf("the transaction took %d attempts", attempts)
	}
	for _, op := range req.Success {
		put := op.GetRequestPut()
		if kvs := mustDo[*pb.RangeResponse](t)(n.kv.Range(ctx, &pb.RangeRequest{Key: put.Key})).Kvs; len(kvs) != 1 || kvs[0].Lease != put.Lease {
			t.Errorf("key %s is %v, want lease %d", put.Key, kvs, put.Lease)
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
