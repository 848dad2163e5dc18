package node

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/store"
	"braid/leasesvc"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/regionclient"
)

// heldPrepares hands a router's prepares to the test instead of sending them.
type heldPrepares struct {
	*regionclient.Client
	requests chan *regionpb.PrepareRequest
}

func (s heldPrepares) Prepare(ctx context.Context, _ pdpb.Descriptor, req *regionpb.PrepareRequest) (mvcc.Revision, error) {
	select {
	case s.requests <- req:
	case <-ctx.Done():
	}
	<-ctx.Done()
	return 0, ctx.Err()
}

// A revocation is prepared in the lease's region but not in its key's, and the lease's region changes leader.
// The new leader must renew other leases at once, and this one only after the revocation aborts (L5).
func TestRenewalWaitsForInheritedRevocation(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"), slowElections)
	limits := store.LockLimits(50*time.Millisecond, 7*time.Second, time.Second)
	limits.LockTicksMax, limits.AbortTicks = 1<<30, 1<<30 // only the test decides an attempt
	c.tune.Limits = &limits
	c.start(c.nodes...)
	c.awaitLeadersTogether()
	n, ctx := c.nodes[0], within(t)
	c.eventually("the scheduler is paused", func() bool { return n.n.membership.PauseScheduler(ctx, true) == nil })
	home, remote := n.regionOf("a"), n.regionOf("z")
	var last int64
	grant := func() int64 {
		for last++; n.n.leases.Region(last) != home.ID; {
			last++
		}
		mustDo[*pb.LeaseGrantResponse](t)(pb.NewLeaseClient(n.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: last, TTL: 600}))
		return last
	}
	bystander := grant()
	var calls sync.WaitGroup
	defer calls.Wait()

	for _, commit := range []bool{false, true} {
		lease := grant()
		mustDo[*pb.PutResponse](t)(n.kv.Put(ctx, &pb.PutRequest{Key: []byte("z"), Value: []byte("held"), Lease: lease}))
		held := heldPrepares{n.n.store.Client, make(chan *regionpb.PrepareRequest)}
		revoking, cancel := context.WithCancel(ctx)
		defer cancel()
		calls.Go(func() {
			r := router.New(n.n.oracle, held, router.Options{RequestTimeout: patience, Level: n.n.oracle.Level})
			_, err := r.LeaseRevoke(revoking, lease)
			t.Logf("the revocation returned %v", err)
		})
		prepares := map[pdpb.RegionID]*regionpb.PrepareRequest{}
		for len(prepares) < 2 {
			select {
			case req := <-held.requests:
				prepares[req.Region] = req
			case <-ctx.Done():
				t.Fatalf("the revocation sent %d prepares, want 2", len(prepares))
			}
		}
		calls.Go(func() {
			_, err := held.Client.Prepare(revoking, home, prepares[home.ID])
			t.Logf("the first prepare returned %v", err) // the leader change may leave its outcome unknown
		})
		c.eventually("the lease's region has prepared", func() bool { return c.replicaOf("a", true).n.host.Get(home.ID).Stats().Prepared == 1 })

		to := c.transferLeader("a")
		mustDo[int64](t)(to.n.leases.Renew(ctx, bystander))
		renewed := make(chan error, 1)
		go func() {
			_, err := to.n.leases.Renew(ctx, lease)
			renewed <- err
		}()
		select {
		case err := <-renewed:
			t.Fatalf("the renewal returned %v before the revocation was decided", err)
		case <-time.After(200 * time.Millisecond):
		}

		wantErr, wantValue := error(nil), "held"
		if commit {
			mustDo[mvcc.Revision](t)(held.Client.Prepare(ctx, remote, prepares[remote.ID]))
			wantErr, wantValue = leasesvc.ErrNotFound, ""
		} else {
			cancel() // the router asks PD to abort
		}
		if err, value := <-renewed, n.get("z"); !errors.Is(err, wantErr) || value != wantValue {
			t.Errorf("commit %v: the renewal returned %v and the key holds %q, want %v and %q", commit, err, value, wantErr, wantValue)
		}
	}
}
