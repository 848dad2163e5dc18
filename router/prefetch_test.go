package router_test

import (
	"context"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// remoteStores treats every region as remote and counts round trips.
type remoteStores struct {
	*routertest.Store
	trips atomic.Int64
}

func (s *remoteStores) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	s.trips.Add(1)
	return s.Store.Read(ctx, d, req)
}

func (s *remoteStores) ReadRemote(ctx context.Context, regions []pdpb.Descriptor, request func(*pdpb.Descriptor) *regionpb.ReadRequest) []*regionpb.ReadResponse {
	s.trips.Add(1)
	responses := make([]*regionpb.ReadResponse, len(regions))
	for i, d := range regions {
		if resp, err := s.Store.Read(ctx, d, request(&d)); err == nil {
			responses[i] = resp
		}
	}
	return responses
}

func TestRoundTripsOfRanges(t *testing.T) {
	const keys = 60
	s := &remoteStores{Store: routertest.New(splits(30)...)}
	r := router.New(s, s, router.Options{})
	for i := range keys {
		put(t, r, string(key(i)), "v")
	}
	all := []byte{0}
	for _, c := range []struct {
		req               *pb.RangeRequest
		kvs, count, trips int64
	}{
		{&pb.RangeRequest{Key: all, RangeEnd: all}, keys, keys, 5},
		{&pb.RangeRequest{Key: all, RangeEnd: all, Serializable: true}, keys, keys, 6},
		{&pb.RangeRequest{Key: all, RangeEnd: all, Limit: 20}, 20, keys, 5},
		{&pb.RangeRequest{Key: all, RangeEnd: all, CountOnly: true}, 0, keys, 1},
		{&pb.RangeRequest{Key: key(7), Serializable: true}, 1, 1, 1},
	} {
		s.trips.Store(0)
		resp, err := r.Range(t.Context(), c.req)
		if err != nil || int64(len(resp.Kvs)) != c.kvs || resp.Count != c.count || s.trips.Load() != c.trips {
			t.Errorf("%v: %d of %d keys in %d round trips, %v; want %d of %d in %d",
				c.req, len(resp.GetKvs()), resp.GetCount(), s.trips.Load(), err, c.kvs, c.count, c.trips)
		}
	}
}

func TestTransactionsReadKeysPerRegion(t *testing.T) {
	s := &remoteStores{Store: routertest.New(splits(2)...)}
	r := router.New(s, s, router.Options{})
	var gets, deletes []*pb.RequestOp
	for i := range 60 {
		put(t, r, string(key(i)), "v")
		gets = append(gets, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key(i)}}})
		deletes = append(deletes, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key(i)}}})
	}
	for _, ops := range [][]*pb.RequestOp{gets, append(gets, deletes...)} {
		s.trips.Store(0)
		resp, err := r.Txn(t.Context(), &pb.TxnRequest{Success: ops})
		if err != nil || s.trips.Load() != 2 {
			t.Fatalf("%d operations took %d reads: %v", len(ops), s.trips.Load(), err)
		}
		for i, op := range resp.Responses {
			if op.GetResponseRange().GetCount()+op.GetResponseDeleteRange().GetDeleted() != 1 {
				t.Errorf("response %d: %v", i, op)
			}
		}
	}
}
