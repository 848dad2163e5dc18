package router_test

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// refusingStore refuses its first writes and locks with a code.
type refusingStore struct {
	router.Stores
	code     regionpb.Code
	refusals chan struct{}
}

func (s refusingStore) refuses() bool {
	select {
	case <-s.refusals:
		return true
	default:
		return false
	}
}

func (s refusingStore) Write(ctx context.Context, d pdpb.Descriptor, req *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	if s.refuses() {
		return nil, regionpb.ErrorOf(s.code)
	}
	return s.Stores.Write(ctx, d, req)
}

func (s refusingStore) Lock(ctx context.Context, d pdpb.Descriptor, req *regionpb.LockRequest) (regionpb.LockGrant, error) {
	if s.refuses() {
		return regionpb.LockGrant{}, regionpb.ErrorOf(s.code)
	}
	return s.Stores.Lock(ctx, d, req)
}

func (s refusingStore) PrepareDirect(ctx context.Context, store raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error)) {
	if s.refuses() {
		reply(0, regionpb.ErrorOf(s.code))
		return
	}
	s.Stores.PrepareDirect(ctx, store, req, reply)
}

func TestOnlyWritesThatAFenceRestartedHoldIt(t *testing.T) {
	const refusals = 4
	for _, c := range []struct {
		keys       string
		code       regionpb.Code
		fenceRises bool
		want       int
	}{
		{"a", regionpb.FenceRaised, true, 1},
		{"a", regionpb.VoidByFence, true, 1},
		{"a", regionpb.NotLeader, true, 0},
		{"az", regionpb.FenceRaised, true, 1},
		{"az", regionpb.LockLost, true, 1},
		{"az", regionpb.LockLost, false, 0},
		{"az", regionpb.EpochMismatch, true, 0},
	} {
		s := routertest.New("m")
		stores := refusingStore{s, c.code, make(chan struct{}, refusals)}
		for range refusals {
			stores.refusals <- struct{}{}
		}
		taken, released, opts := 0, 0, fastOptions()
		opts.HoldFence = func() func() {
			taken++
			return func() { released++ }
		}
		var fence pdpb.Fence
		ctx := router.WithPermit(t.Context(), func(context.Context, pdpb.Fence) (pdpb.Fence, error) {
			if c.fenceRises {
				fence++
			}
			return fence, nil
		})
		req := &pb.TxnRequest{}
		for _, key := range []byte(c.keys) {
			req.Success = append(req.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte{key}}}})
		}
		if _, err := router.New(s, stores, opts).Txn(ctx, req); err != nil || taken != c.want || released != taken {
			t.Errorf("%+v: %v; took %d holds and released %d", c, err, taken, released)
		}
	}
}
