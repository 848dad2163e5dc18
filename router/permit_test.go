package router_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/pd/pdpb"
	"braid/router"
	"braid/router/routertest"
)

// TestPermit sends requests whose permit is of an older fence than the store's: it is asked for again, with what is
// known, and decides (F5).
func TestPermit(t *testing.T) {
	no := errors.New("no")
	put := func(k string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(k)}}}
	}
	for _, c := range []struct {
		name  string
		asked []pdpb.Fence // before it is allowed
		do    func(ctx context.Context, r *router.Router) error
	}{
		{"put", []pdpb.Fence{0, 5}, func(ctx context.Context, r *router.Router) error {
			_, err := r.Put(ctx, &pb.PutRequest{Key: []byte("a")})
			return err
		}},
		{"transaction over regions", []pdpb.Fence{0, 5}, func(ctx context.Context, r *router.Router) error {
			_, err := r.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{put("a"), put("z")}})
			return err
		}},
		{"read", []pdpb.Fence{7}, func(ctx context.Context, r *router.Router) error {
			_, err := r.Range(ctx, &pb.RangeRequest{Key: []byte("a")})
			return err
		}},
		{"serializable read", []pdpb.Fence{0}, func(ctx context.Context, r *router.Router) error {
			_, err := r.Range(ctx, &pb.RangeRequest{Key: []byte("a"), Serializable: true})
			return err
		}},
	} {
		for _, allowed := range []bool{true, false} {
			s := routertest.New("m")
			s.Fence = 7
			r := router.New(s, s, fastOptions())
			var asked []pdpb.Fence
			err := c.do(router.WithPermit(t.Context(), func(_ context.Context, least pdpb.Fence) (pdpb.Fence, error) {
				if n := len(asked); n < len(c.asked) {
					asked = append(asked, least)
				}
				if least == 0 {
					return 4, nil // users as they were
				}
				if !allowed {
					return 0, no
				}
				return 7, nil
			}), r)
			want := no
			if allowed || c.name == "serializable read" {
				want = nil
			}
			if !errors.Is(err, want) || !slices.Equal(asked, c.asked) {
				t.Errorf("%s, allowed %v: %v, want %v; asked for permits of %v, want %v", c.name, allowed, err, want, asked, c.asked)
			}
		}
	}
}

func TestCheckPermitConfirmsBeforeItRefuses(t *testing.T) {
	s, no := routertest.New("m"), errors.New("no")
	s.Fence = 7
	r := router.New(s, s, fastOptions())
	for granted, want := range map[pdpb.Fence]error{7: nil, 8: no} {
		err := r.CheckPermit(router.WithPermit(t.Context(), func(_ context.Context, least pdpb.Fence) (pdpb.Fence, error) {
			if least < granted {
				return 0, no
			}
			return least, nil
		}))
		if err != want {
			t.Errorf("with a grant at fence %d: got %v, want %v", granted, err, want)
		}
	}
}
