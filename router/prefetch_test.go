package router_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// remoteStores treats every region as remote and counts round trips and the keys that are returned.
type remoteStores struct {
	*routertest.Store
	trips, keys atomic.Int64
}

func (s *remoteStores) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	s.trips.Add(1)
	return s.read(ctx, d, req)
}

func (s *remoteStores) read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	resp, err := s.Store.Read(ctx, d, req)
	if err == nil {
		s.keys.Add(int64(len(resp.KVs)))
	}
	return resp, err
}

func (s *remoteStores) ReadRemote(ctx context.Context, regions []pdpb.Descriptor, request func(int) *regionpb.ReadRequest) []*regionpb.ReadResponse {
	s.trips.Add(1)
	responses := make([]*regionpb.ReadResponse, len(regions))
	for i, d := range regions {
		if resp, err := s.read(ctx, d, request(i)); err == nil {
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

// numbered returns a store with two keys below each of some prefixes, which are divided evenly among regions.
func numbered(t *testing.T, prefixes, regions int) (*remoteStores, *router.Router) {
	var borders []string
	for i := 1; i < regions; i++ {
		borders = append(borders, string(prefixOf(i*prefixes/regions)))
	}
	s := &remoteStores{Store: routertest.New(borders...)}
	r := router.New(s, s, router.Options{})
	for i := range prefixes {
		put(t, r, string(prefixOf(i))+"a", "v")
		put(t, r, string(prefixOf(i))+"b", "v")
	}
	s.trips.Store(0)
	s.keys.Store(0)
	return s, r
}

func prefixOf(i int) []byte { return fmt.Appendf(nil, "/registry/%04d/", i) }

func TestRoundTripsOfTransactionsDoNotFollowOperations(t *testing.T) {
	const ops = 128
	list := func(change func(*pb.RangeRequest)) func(txn *pb.TxnRequest, from, end []byte) {
		return func(txn *pb.TxnRequest, from, end []byte) {
			req := &pb.RangeRequest{Key: from, RangeEnd: end}
			change(req)
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: req}})
		}
	}
	for name, add := range map[string]func(txn *pb.TxnRequest, from, end []byte){
		"lists":    list(func(*pb.RangeRequest) {}),
		"counts":   list(func(r *pb.RangeRequest) { r.CountOnly = true }),
		"firsts":   list(func(r *pb.RangeRequest) { r.Limit = 1 }),
		"lasts":    list(func(r *pb.RangeRequest) { r.Limit, r.SortOrder = 1, pb.RangeRequest_DESCEND }),
		"gets":     list(func(r *pb.RangeRequest) { r.Key, r.RangeEnd = append(r.Key, 'a'), nil }),
		"old gets": list(func(r *pb.RangeRequest) { r.Key, r.RangeEnd, r.Revision = append(r.Key, 'a'), nil, 2*ops+1 }),
		"deletions": func(txn *pb.TxnRequest, from, end []byte) {
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: from, RangeEnd: end}}})
		},
		"lists of own puts": func(txn *pb.TxnRequest, from, end []byte) {
			txn.Success = append(txn.Success, putOp(string(from)+"c", ""))
			list(func(r *pb.RangeRequest) { r.Limit = 1 })(txn, from, end)
		},
		"compares": func(txn *pb.TxnRequest, from, end []byte) {
			txn.Compare = append(txn.Compare, &pb.Compare{Key: from, RangeEnd: end, Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: 1}})
		},
	} {
		for _, regions := range []int{6, ops} {
			s, r := numbered(t, ops, regions)
			txn := &pb.TxnRequest{}
			for i := range ops {
				add(txn, prefixOf(i), append(prefixOf(i), 'z'))
			}
			resp, err := r.Txn(t.Context(), txn)
			// Single keys of few regions are read concurrently, with a call for each.
			if trips := s.trips.Load(); err != nil || !resp.Succeeded || trips > 7 {
				t.Fatalf("%s in %d regions: %d calls, %v", name, regions, trips, err)
			}
			for i, op := range resp.Responses {
				if op.GetResponsePut() == nil && op.GetResponseRange().GetCount()+op.GetResponseDeleteRange().GetDeleted() == 0 {
					t.Fatalf("%s in %d regions: response %d is %v", name, regions, i, op)
				}
			}
		}
	}
}

func TestLastKeysAreReadAlone(t *testing.T) {
	const prefixes, limit = 200, 3
	for _, regions := range []int{1, 7, prefixes} {
		s, r := numbered(t, prefixes, regions)
		req := &pb.RangeRequest{Key: []byte("/"), RangeEnd: []byte("0"), Limit: limit, SortOrder: pb.RangeRequest_DESCEND}
		resp, err := r.Range(t.Context(), req)
		if err != nil || len(resp.Kvs) != limit || string(resp.Kvs[0].Key) != string(prefixOf(prefixes-1))+"b" || resp.Count != 2*prefixes || !resp.More {
			t.Fatalf("%d regions: %v, %v", regions, resp, err)
		}
		if keys, trips := s.keys.Load(), s.trips.Load(); keys > 2*limit || trips > 3 {
			t.Errorf("%d regions: read %d keys in %d round trips", regions, keys, trips)
		}
	}
}

func TestRoundTripsOverManySmallRegions(t *testing.T) {
	const regions = 1000
	s, r := numbered(t, regions, regions)
	resp, err := r.Range(t.Context(), &pb.RangeRequest{Key: []byte("/"), RangeEnd: []byte("0")})
	if trips := s.trips.Swap(0); err != nil || len(resp.Kvs) != 2*regions || trips > 8 {
		t.Errorf("a list read %d keys in %d round trips: %v", len(resp.GetKvs()), trips, err)
	}
	// Only the first and the last region can hold the record of a lease.
	before, _ := s.Reads()
	_, _, err = r.Leases(t.Context())
	if after, _ := s.Reads(); err != nil || after-before != 2 || s.trips.Load() != 1 {
		t.Errorf("a list of leases read %d regions in %d round trips: %v", after-before, s.trips.Load(), err)
	}
}
