package gateway_test

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/gateway"
	"braid/leasesvc"
	"braid/mvcc"
	"braid/router"
	"braid/router/routertest"
)

// noLeases finds no lease. It asks its router first, if it has one.
type noLeases struct {
	absentLeases
	router *router.Router
}

func (l noLeases) List(ctx context.Context) (ids []int64, rev mvcc.Revision, err error) {
	if l.router != nil {
		_, rev, err = l.router.Leases(ctx)
	}
	return nil, rev, err
}

func (l noLeases) TimeToLive(ctx context.Context, _ int64, _ bool) (leasesvc.Info, mvcc.Revision, error) {
	_, rev, err := l.List(ctx)
	if err == nil {
		err = leasesvc.ErrNotFound
	}
	return leasesvc.Info{}, rev, err
}

func TestLeaseReadsTakeOneReadPoint(t *testing.T) {
	store := routertest.New()
	f, asked := startUnconfirmed(t, func(c *gateway.Config) {
		c.Leases = noLeases{router: router.New(store, store, router.Options{})}
		c.RequestTimeout = 10 * time.Second
	})
	client := pb.NewLeaseClient(f.conn)
	if _, err := client.LeaseLeases(t.Context(), &pb.LeaseLeasesRequest{}); err != nil {
		t.Error(err)
	}
	if resp, err := client.LeaseTimeToLive(t.Context(), &pb.LeaseTimeToLiveRequest{ID: 1}); resp.GetTTL() != -1 {
		t.Errorf("time to live: %v, %v", resp, err)
	}
	if len(asked) > 0 {
		t.Errorf("the gateway asked for %d read points besides the router's", len(asked))
	}
}
