package router_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/pd/pdpb"
	"braid/router"
	"braid/router/routertest"
)

// largeStores take a minute to hash.
type largeStores struct{ *routertest.Store }

func (s largeStores) Hash(ctx context.Context, regions []pdpb.Descriptor, req router.HashRequest) ([]router.HashStream, error) {
	select {
	case <-time.After(time.Minute):
		return s.Store.Hash(ctx, regions, req)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestPhysicalCompactionHashesOnlyIfThereIsTime(t *testing.T) {
	for timeout, hashed := range map[time.Duration]bool{5 * time.Second: false, 64 * time.Second: true, 0: true} {
		synctest.Test(t, func(t *testing.T) {
			s := routertest.New()
			r := router.New(s, largeStores{s}, router.Options{})
			put(t, r, "k", "1")
			put(t, r, "k", "2")
			ctx := t.Context()
			if timeout > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, timeout)
				defer cancel()
			}
			if _, err := r.Compact(ctx, &pb.CompactionRequest{Revision: 3, Physical: true}); err != nil || ctx.Err() != nil {
				t.Fatalf("timeout %v: the compaction returned %v, and its context has %v", timeout, err, ctx.Err())
			}
			if h, err := s.CompactHash(t.Context(), 3); err != nil || (h.Rev == 3) != hashed {
				t.Errorf("timeout %v: the stored hash is %+v, %v", timeout, h, err)
			}
		})
	}
}
