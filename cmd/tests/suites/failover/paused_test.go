//go:build linux

package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/control"
	tc "braid/cmd/tests/testcluster"
)

// A follower of PD that leads most regions is paused. Another member gets the requests before it can notice that.
// Only a write that it has sent to the paused member as one command may fail, because that may have been executed.
func TestPausedMemberFailsOnlyWritesOfUnknownOutcome(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--election-timeout=2000").start()
	// The middle region stays with n1. It is too narrow for the record of a lease, whose place is random.
	const healthy = 1
	// A plain connection lacks the retries of etcd's client.
	ctx, conn := bounds.Context(t), tc.Conn(t, c.n1.Endpoint())
	kv, leases := clientv3.NewKVFromKVClient(pb.NewKVClient(conn), nil), pb.NewLeaseClient(conn)
	grant := func() int64 { return tc.Value(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600}))(t).ID }
	kept, unused, alone, revoked := grant(), grant(), grant(), grant()
	put := func(region int, name string, opts ...clientv3.OpOption) clientv3.Op {
		return clientv3.OpPut(key(region, name), "", opts...)
	}
	tc.Must(t, tc.ErrOf(kv.Do(ctx, put(0, "kept", clientv3.WithLease(clientv3.LeaseID(kept))))))

	do := func(op clientv3.Op) func() error { return func() error { return tc.ErrOf(kv.Do(ctx, op)) } }
	ifAbsent := func(name string, then ...clientv3.Op) func() error {
		return do(clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Version(key(0, name)), "=", 0)}, then, nil))
	}
	newLease := clientv3.WithLease(clientv3.LeaseID(unused))
	served := map[string]func() error{
		"get":                      do(clientv3.OpGet(key(0, "kept"))),
		"serializable get":         do(clientv3.OpGet(key(0, "kept"), clientv3.WithSerializable())),
		"list":                     do(clientv3.OpGet("r", clientv3.WithPrefix())),
		"read-only transaction":    ifAbsent("a", clientv3.OpGet(key(0, "kept"))),
		"puts in two regions":      ifAbsent("b", put(0, "b"), put(1, "b")),
		"new lease in two regions": ifAbsent("c", put(0, "c", newLease), put(1, "c", newLease)),
		"deletion in two regions":  do(clientv3.OpDelete(key(0, "z"), clientv3.WithRange(key(1, "a")))),
		// The previous value rules out a direct attempt, so the lease's region gets a registration of its own.
		"new lease in the healthy region": do(put(healthy, "g", clientv3.WithLease(clientv3.LeaseID(alone)), clientv3.WithPrevKV())),
		"compaction":                      func() error { return tc.ErrOf(kv.Compact(ctx, 2)) },
		"renewal":                         func() error { return renew(ctx, leases, kept) },
		"list of leases":                  func() error { return tc.ErrOf(leases.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})) },
		"time to live":                    func() error { return tc.ErrOf(leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: kept})) },
	}
	uncertain := map[string]func() error{
		"put":              do(put(0, "d")),
		"deletion":         do(clientv3.OpDelete(key(0, "e"))),
		"compare-and-swap": ifAbsent("f", put(0, "f")),
		"grant":            func() error { return tc.ErrOf(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})) },
		"revocation":       func() error { return tc.ErrOf(leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: revoked})) },
	}

	ctl := control.Braid{Cluster: c.Cluster.Cluster}
	tc.Must(t, ctl.PauseScheduler(ctx))
	leaders := tc.Value(ctl.Leaders(ctx, 0))(t)
	for i, r := range c.Regions() {
		if i == healthy {
			continue
		}
		region := fmt.Sprint(r.ID)
		tc.Must(t, ctl.Transfer(ctx, region, leaders[region], slices.Index(c.Nodes, c.n2)))
	}
	c.awaitWrites(c.n1)
	tc.Must(t, c.n2.Pause())
	var running sync.WaitGroup
	for name, request := range served {
		running.Go(func() {
			if err := request(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	for name, request := range uncertain {
		running.Go(func() {
			if err := rpctypes.Error(request()); err != nil && !errors.Is(err, rpctypes.ErrTimeoutDueToConnectionLost) {
				t.Errorf("%s: %v, want an error that leaves the outcome open", name, err)
			}
		})
	}
	running.Wait()
}

func renew(ctx context.Context, leases pb.LeaseClient, id int64) error {
	stream, err := leases.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
		return err
	}
	resp, err := stream.Recv()
	if err == nil && resp.TTL <= 0 {
		return errors.New("the lease has ended")
	}
	return err
}
