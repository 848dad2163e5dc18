package router_test

import (
	"context"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// miscountingStore has a wrong stored count.
type miscountingStore struct{ *routertest.Store }

func (s miscountingStore) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	resp, err := s.Store.Read(ctx, d, req)
	if err == nil && req.CountOnly && !req.WantScan {
		resp = &regionpb.ReadResponse{Rev: resp.Rev, Now: resp.Now, Count: resp.Count - 5}
	}
	return resp, err
}

func TestDeletionTrustsNoStoredCount(t *testing.T) {
	const keys = 40
	s := miscountingStore{routertest.New("k20")}
	r := router.New(s, s, router.Options{BulkKeys: 2})
	for i := range keys {
		if _, err := r.Put(t.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", i)}); err != nil {
			t.Fatal(err)
		}
	}
	resp, err := r.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	if err != nil || resp.Deleted != keys {
		t.Errorf("got %v, %v; want %d deleted keys", resp, err, keys)
	}
}
