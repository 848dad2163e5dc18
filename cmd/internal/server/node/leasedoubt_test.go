package node

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/server/store"
	"braid/internal/raftid"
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
	prepares chan heldPrepare
	direct   bool
}

// LeaderStore hides the leaders unless the attempt is to be direct.
func (s heldPrepares) LeaderStore(d *pdpb.Descriptor) raftid.StoreID {
	if !s.direct {
		return 0
	}
	return s.Client.LeaderStore(d)
}

type heldPrepare struct {
	region pdpb.RegionID
	direct bool
	send   func(context.Context, pdpb.Descriptor) (mvcc.Revision, error)
}

func (s heldPrepares) hold(ctx context.Context, p heldPrepare) {
	select {
	case s.prepares <- p:
	case <-ctx.Done():
	}
}

func (s heldPrepares) Prepare(ctx context.Context, _ pdpb.Descriptor, req *regionpb.PrepareRequest) (mvcc.Revision, error) {
	s.hold(ctx, heldPrepare{req.Region, false, func(ctx context.Context, d pdpb.Descriptor) (mvcc.Revision, error) {
		return s.Client.Prepare(ctx, d, req)
	}})
	<-ctx.Done()
	return 0, ctx.Err()
}

// PrepareDirect holds each region's part by itself, and never replies.
func (s heldPrepares) PrepareDirect(ctx context.Context, store raftid.StoreID, req *regionpb.DirectRequest, _ func(mvcc.Revision, error)) {
	for i, part := range req.Parts {
		one := *req
		one.Parts = req.Parts[i : i+1]
		s.hold(ctx, heldPrepare{part.Region, true, func(ctx context.Context, _ pdpb.Descriptor) (mvcc.Revision, error) {
			failed := make(chan error, 1)
			s.Client.PrepareDirect(ctx, store, &one, func(_ mvcc.Revision, err error) { failed <- err })
			return 0, <-failed
		}})
	}
}

// A revocation is prepared in the lease's region but not in its key's, and the lease's region changes leader.
// The new leader must renew other leases at once, and this one only after the revocation aborts (L5).
func TestRenewalWaitsForInheritedRevocation(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for name, direct := range map[string]bool{"locks first": false, "direct": true} {
		t.Run(name, func(t *testing.T) { testInheritedRevocation(t, direct) })
	}
}

func testInheritedRevocation(t *testing.T, direct bool) {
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
		held := heldPrepares{n.n.store.Client, make(chan heldPrepare), direct}
		revoking, cancel := context.WithCancel(ctx)
		defer cancel()
		calls.Go(func() {
			r := router.New(n.n.oracle, held, router.Options{RequestTimeout: patience})
			_, err := r.LeaseRevoke(revoking, lease)
			t.Logf("the revocation returned %v", err)
		})
		prepares := map[pdpb.RegionID]heldPrepare{}
		for len(prepares) < 2 {
			select {
			case p := <-held.prepares:
				if p.direct != direct {
					t.Fatalf("direct is %v, want %v", p.direct, direct)
				}
				prepares[p.region] = p
			case <-ctx.Done():
				t.Fatalf("the revocation sent %d prepares, want 2", len(prepares))
			}
		}
		calls.Go(func() {
			_, err := prepares[home.ID].send(revoking, home)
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
			mustDo[mvcc.Revision](t)(prepares[remote.ID].send(ctx, remote))
			wantErr, wantValue = leasesvc.ErrNotFound, ""
		} else {
			cancel() // the router asks PD to abort
		}
		if err, value := <-renewed, n.get("z"); !errors.Is(err, wantErr) || value != wantValue {
			t.Errorf("commit %v: the renewal returned %v and the key holds %q, want %v and %q", commit, err, value, wantErr, wantValue)
		}
	}
}
