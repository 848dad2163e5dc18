package gateway_test

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/gateway"
)

// gatedLeases holds the renewals of lease 1 until it is released.
type gatedLeases struct {
	gateway.Leases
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
