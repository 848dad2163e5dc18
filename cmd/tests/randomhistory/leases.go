package randomhistory

import (
	"context"
	"math"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

// Long leases outlive any test; their ids are granted again with other TTLs. Short ones expire.
var (
	longLeases  = []clientv3.LeaseID{1, 2, 3, 1 << 40, math.MaxInt64}
	shortLeases = []clientv3.LeaseID{101, 102, 103, 104}
)

func (g *Generator) grantID(ctx context.Context, id clientv3.LeaseID, ttl int64) error {
	_, err := clientv3.RetryLeaseClient(g.client).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: ttl})
	return except(rpctypes.Error(err), rpctypes.ErrLeaseExist)
}

func (g *Generator) grant(ctx context.Context) error {
	return g.grantID(ctx, pick(g, longLeases...), pick[int64](g, 10_000, 86_400, 1<<32))
}

// attach puts a key under a lease, moves it to another one, or changes it and keeps its lease.
func (g *Generator) attach(ctx context.Context) error {
	lease := clientv3.WithLease(pick(g, longLeases...))
	_, err := g.client.Do(ctx, pick(g,
		clientv3.OpPut(g.key(), g.value(), lease),
		clientv3.OpPut(g.key(), g.value(), lease),
		clientv3.OpPut(g.key(), "", lease, clientv3.WithIgnoreValue()),
		clientv3.OpPut(g.key(), g.value(), clientv3.WithIgnoreLease())))
	return except(err, rpctypes.ErrLeaseNotFound, rpctypes.ErrKeyNotFound)
}

func (g *Generator) revoke(ctx context.Context) error {
	_, err := g.client.Revoke(ctx, pick(g, longLeases...))
	return except(err, rpctypes.ErrLeaseNotFound)
}

func (g *Generator) expiring(ctx context.Context) error {
	id := pick(g, shortLeases...)
	first, second := g.keyAt('l'), g.key()
	if err := g.grantID(ctx, id, 1); err != nil {
		return err
	}
	lease := clientv3.WithLease(id)
	_, err := g.client.Txn(ctx).Then(clientv3.OpPut(first, g.value(), lease), clientv3.OpPut(second, g.value(), lease)).Commit()
	return except(err, rpctypes.ErrLeaseNotFound)
}

// Settle waits until the short leases have expired. The store then changes no more by itself.
func (g *Generator) Settle(ctx context.Context) error {
	return proc.Poll(ctx, 50*time.Millisecond, func() (bool, error) {
		// etcd lists the leases of a member that may be behind; a read makes it catch up.
		_, err := g.client.Get(ctx, "a")
		var resp *clientv3.LeaseLeasesResponse
		if err == nil {
			resp, err = g.client.Leases(ctx)
		}
		if err != nil {
			if g.Faults && Unavailable(err) {
				return false, nil
			}
			return false, err
		}
		return !slices.ContainsFunc(resp.Leases, func(l clientv3.LeaseStatus) bool { return slices.Contains(shortLeases, l.ID) }), nil
	})
}
