package gateway_test

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/gateway"
	"braid/region/regionpb"
)

// gatedLeases holds the renewals of lease 1 until it is released.
type gatedLeases struct {
	absentLeases
	release chan struct{}
}

func (l gatedLeases) Renew(ctx context.Context, id int64) (int64, error) {
	if id == 1 {
		select {
		case <-l.release:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	return 10, nil
}

func TestKeepAlivePassesStuckLease(t *testing.T) {
	leases := gatedLeases{release: make(chan struct{})}
	f := start(t, func(c *gateway.Config) { c.Leases = leases })
	stream, err := pb.NewLeaseClient(f.conn).LeaseKeepAlive(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range []int64{1, 2} {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			t.Fatal(err)
		}
	}
	if resp, err := stream.Recv(); err != nil || resp.ID != 2 || resp.TTL != 10 {
		t.Fatalf("while lease 1 is stuck: %v, %v; want lease 2", resp, err)
	}
	close(leases.release)
	if resp, err := stream.Recv(); err != nil || resp.ID != 1 || resp.TTL != 10 {
		t.Fatalf("%v, %v; want lease 1", resp, err)
	}
}

// overloadedLeases refuses a number of renewals, as a region with a full queue does.
type overloadedLeases struct {
	absentLeases
	refusals atomic.Int64
}

func (l *overloadedLeases) Renew(context.Context, int64) (int64, error) {
	if l.refusals.Add(-1) >= 0 {
		return 0, regionpb.ErrorOf(regionpb.TooManyRequests)
	}
	return 10, nil
}

func TestRenewalIsNotRefusedForOverload(t *testing.T) {
	for name, tc := range map[string]struct {
		refusals int64
		timeout  time.Duration
		ttl      int64
		want     error
	}{
		"overload ends":  {refusals: 3, timeout: time.Minute, ttl: 10},
		"overload lasts": {refusals: math.MaxInt64, timeout: 200 * time.Millisecond, want: rpctypes.ErrTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			leases := &overloadedLeases{}
			leases.refusals.Store(tc.refusals)
			f := start(t, func(c *gateway.Config) { c.Leases, c.RequestTimeout = leases, tc.timeout })
			stream, err := pb.NewLeaseClient(f.conn).LeaseKeepAlive(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}); err != nil {
				t.Fatal(err)
			}
			resp, err := stream.Recv()
			if !errors.Is(rpctypes.Error(err), tc.want) || resp.GetTTL() != tc.ttl {
				t.Errorf("got TTL %d and %v, want %d and %v", resp.GetTTL(), err, tc.ttl, tc.want)
			}
		})
	}
}
