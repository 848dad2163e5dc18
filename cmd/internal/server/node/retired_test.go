package node

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"braid/leasesvc"
	"braid/router"
)

func TestRetiredLeaseHasEndedForItsHolder(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("m"))
	c.start(c.nodes...)
	ctx, n := within(t), c.nodes[0]
	const session, rootsLease, keyless, ttl = 1, 2, 3, 1000
	grant := func(as *clientv3.Client, id int64) error {
		return rpctypes.Error(second(pb.NewLeaseClient(as.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: ttl})))
	}
	kv := n.client()
	look := func(id clientv3.LeaseID) *clientv3.LeaseTimeToLiveResponse {
		return mustDo[*clientv3.LeaseTimeToLiveResponse](t)(kv.TimeToLive(ctx, id, clientv3.WithAttachedKeys()))
	}
	lock := func() error {
		return second(v3lockpb.NewLockClient(n.conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("lock"), Lease: session}))
	}
	c.noError(errors.Join(grant(kv, session), grant(kv, rootsLease), grant(kv, keyless)))
	c.noError(second(kv.Put(ctx, "a", "", clientv3.WithLease(session))))
	c.noError(second(kv.Put(ctx, "root", "", clientv3.WithLease(rootsLease))))
	c.noError(second(router.RetireLeases(ctx, n.n.router)))
	oldGrant := mustDo[uint64](t)(n.n.leases.RetiredGrant(ctx, session))

	c.noError(second(kv.Put(ctx, "z", "", clientv3.WithLease(session)))) // as an API server does
	campaign := &v3electionpb.CampaignRequest{Name: []byte("vote"), Lease: session}
	for _, err := range []error{lock(), second(v3electionpb.NewElectionClient(n.conn).Campaign(ctx, campaign))} {
		if err == nil || !strings.Contains(err.Error(), rpctypes.ErrLeaseNotFound.Error()) {
			t.Errorf("a lock on the retired lease: %v", err)
		}
	}
	if l := look(session); l.TTL != -1 || l.GrantedTTL != ttl || len(l.Keys) != 2 {
		t.Errorf("the retired lease is %+v", l)
	}
	if list := mustDo[*clientv3.LeaseLeasesResponse](t)(kv.Leases(ctx)); len(list.Leases) != 3 {
		t.Errorf("the leases are %v", list.Leases)
	}

	var granted atomic.Int32
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if err := grant(kv, session); err == nil {
				granted.Add(1)
			} else if !errors.Is(err, rpctypes.ErrLeaseExist) {
				t.Errorf("a concurrent grant: %v", err)
			}
		})
	}
	wg.Wait()
	if l := look(session); granted.Load() != 1 || l.TTL <= 0 || len(l.Keys) != 0 {
		t.Errorf("after %d grants, the lease is %+v", granted.Load(), l)
	}
	if left := mustDo[*clientv3.GetResponse](t)(kv.Get(ctx, "", clientv3.WithPrefix())); left.Count != 1 {
		t.Errorf("the keys are %v, want only that of the other lease", left.Kvs)
	}
	c.noError(errors.Join(lock(), second(kv.KeepAliveOnce(ctx, session)), second(kv.Put(ctx, "z", "", clientv3.WithLease(session)))))
	// Neither a later grant nor the delayed revocation of an earlier one ends the fresh lease.
	if err := grant(kv, session); !errors.Is(err, rpctypes.ErrLeaseExist) {
		t.Errorf("a grant of the fresh lease's id: %v", err)
	}
	if _, err := n.n.leases.Revoke(ctx, session, oldGrant); !errors.Is(err, leasesvc.ErrNotFound) || len(look(session).Keys) != 2 {
		t.Errorf("a revocation of the retired grant: %v", err)
	}

	c.enableAuth(ctx)
	kv = n.clientOf("root")
	user := n.clientOf("u")
	if err := grant(user, rootsLease); !errors.Is(err, rpctypes.ErrLeaseExist) || len(look(rootsLease).Keys) != 1 {
		t.Errorf("a grant by a user who may not delete the keys: %v", err)
	}
	c.noError(errors.Join(grant(user, keyless), grant(kv, rootsLease)))
}
