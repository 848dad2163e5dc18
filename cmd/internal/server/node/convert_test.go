package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/rpc/adminpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

func (n *testNode) convert() {
	n.t.Helper()
	if resp, err := adminpb.NewAdminClient(n.conn).Convert(within(n.t), &adminpb.ConvertRequest{}); err != nil || !resp.Converted {
		n.t.Fatalf("converting through %s: %v, %v", n.cfg.Name, resp, err)
	}
}

func (n *testNode) splitConverted(key string) {
	n.t.Helper()
	_, _, err := n.splitRegion(within(n.t), []byte(key))
	n.noError(err)
}

// conversionLoad sends requests without retries, and fails the test on any error.
type conversionLoad struct {
	wg      sync.WaitGroup
	stopped atomic.Bool
	writes  atomic.Int64
	acked   atomic.Int64 // a revision
}

func (l *conversionLoad) repeat(n *testNode, request func(context.Context) error) {
	ctx := clientv3.WithRequireLeader(within(n.t))
	l.wg.Go(func() {
		for !l.stopped.Load() {
			if err := request(ctx); err != nil {
				n.t.Errorf("request to %s: %v", n.cfg.Name, err)
				return
			}
			time.Sleep(2 * time.Millisecond)
		}
	})
}

func (l *conversionLoad) start(n *testNode, lease int64) {
	for _, key := range []string{"a", "z"} {
		l.repeat(n, func(ctx context.Context) error {
			resp, err := n.kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Lease: lease})
			l.writes.Add(1)
			l.acked.Store(resp.GetHeader().GetRevision())
			return err
		})
	}
	for _, serializable := range []bool{false, true} {
		var want int64
		l.repeat(n, func(ctx context.Context) error {
			if !serializable {
				want = max(want, l.acked.Load())
			}
			resp, err := n.kv.Range(ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte{0}, Serializable: serializable})
			if err == nil && resp.Header.Revision < want {
				return fmt.Errorf("read at revision %d after %d (serializable: %v)", resp.Header.Revision, want, serializable)
			}
			want = resp.GetHeader().GetRevision()
			return err
		})
	}
	renewals := mustDo[pb.Lease_LeaseKeepAliveClient](n.t)(pb.NewLeaseClient(n.conn).LeaseKeepAlive(within(n.t)))
	l.repeat(n, func(context.Context) error {
		return errors.Join(renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease}), second(renewals.Recv()))
	})
}

func (l *conversionLoad) stop() {
	l.stopped.Store(true)
	l.wg.Wait()
}

// Four members shrink to three replicas after the conversion, so one of them also loses its data under its clients.
func TestConvertUnderLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("a slow machine would cause elections")
	}
	c := newCluster(t, 4, singleGroupMode, func(c *config.Config) { c.RegionReplicas, c.ElectionMs = 3, 2000 })
	n, joiner := c.nodes[0], c.nodes[3]
	for _, founder := range c.nodes[:3] {
		founder.cfg.InitialCluster = maps.Clone(joiner.cfg.InitialCluster)
		delete(founder.cfg.InitialCluster, joiner.cfg.Name)
	}
	c.start(c.nodes[:3]...)
	n.addVoter(raftid.StoreID(joiner.cfg.MemberID()), joiner)
	c.start(joiner)
	ctx, client := within(t), n.client()
	lease := mustDo[*clientv3.LeaseGrantResponse](t)(client.Grant(ctx, 10)).ID
	var load conversionLoad
	defer load.stop()
	var watches []clientv3.WatchChan
	for _, x := range c.nodes {
		watches = append(watches, x.client().Watch(clientv3.WithRequireLeader(ctx), "a", clientv3.WithFromKey(), clientv3.WithRev(2)))
		load.start(x, int64(lease))
	}
	// Commands of the placement machine race with the conversion. One that took effect twice would fail.
	roles := 0
	load.repeat(c.nodes[1], func(ctx context.Context) error {
		roles++
		time.Sleep(50 * time.Millisecond)
		return second(pb.NewAuthClient(c.nodes[1].conn).RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: fmt.Sprint(roles)}))
	})
	progress := func() {
		from := load.writes.Load()
		c.eventually("writes continue", func() bool { return t.Failed() || load.writes.Load() > from+100 })
	}
	progress()
	before := mustDo[*clientv3.StatusResponse](t)(client.Status(ctx, client.Endpoints()[0]))
	began := time.Now()
	n.convert()
	t.Logf("the conversion took %v", time.Since(began))
	progress()
	c.eventually("the region has three replicas", func() bool { return len(n.regionOf("a").Peers) == 3 })
	n.splitConverted("m")
	progress()
	with, without := n.holders("a")
	n.moveReplica("a", with[0], without)
	progress()
	load.stop()

	last := mustDo[*clientv3.LeaseRevokeResponse](t)(client.Revoke(ctx, lease)).Header.Revision
	if got, want := n.all(), fmt.Sprint(load.writes.Load()+2, ":"); got != want {
		t.Fatalf("revision and keys after the revocation: %q, want %q", got, want)
	}
	for i, watch := range watches {
		for next := int64(2); next <= last+1; { // the revocation has two events
			resp, open := <-watch
			if !open || resp.Err() != nil {
				t.Fatalf("watch %d ended before revision %d: %v", i, next, resp.Err())
			}
			for _, e := range resp.Events {
				if e.Kv.ModRevision != min(next, last) {
					t.Fatalf("watch %d: %v, want revision %d", i, e, next)
				}
				next++
			}
		}
	}
	if got := mustDo[*clientv3.AuthRoleListResponse](t)(client.RoleList(ctx)).Roles; len(got) != roles {
		t.Errorf("%d roles, want %d", len(got), roles)
	}
	if after := mustDo[*clientv3.StatusResponse](t)(client.Status(ctx, client.Endpoints()[0])); after.RaftIndex <= before.RaftIndex || after.RaftTerm <= before.RaftTerm {
		t.Errorf("status went from %v to %v", before, after)
	}
}

func TestConvertWithMemberDown(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, singleGroupMode)
	c.start(c.nodes...)
	n, other, absent := c.nodes[0], c.nodes[1], c.nodes[2]
	n.put("a", "before")
	c.stop(absent)
	absent.cfg.SingleGroup = false
	absent.refusesToStart("single-group mode", "braid pd convert")
	n.convert()
	n.splitConverted("m")
	n.put("z", "after")

	c.stop(other) // the absent member's votes are needed
	c.start(absent)
	absent.put("b", "later")
	c.start(other)
	if got, want := other.all(), "4: a=before@2 b=later@4 z=after@3"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if other.logs.FilterMessageSnippet("ignoring --single-group").Len() != 1 {
		t.Error("no warning about the old flag")
	}
}

func TestConvertSoleMember(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 2, singleGroupMode)
	n, joiner := c.nodes[0], c.nodes[1]
	refused := func(want string) {
		t.Helper()
		if _, err := adminpb.NewAdminClient(n.conn).Convert(within(t), &adminpb.ConvertRequest{}); err == nil || !strings.Contains(err.Error(), want) || n.n.oracle.MultiGroup() {
			t.Fatalf("got %v, want a refusal with %q", err, want)
		}
	}
	n.listOnlyItself()
	c.start(n)
	n.addVoter(7, joiner)
	refused(pdpb.RefusedChanging.Error())
	ctx, client := within(t), n.client()
	c.noError(errors.Join(n.n.membership.RemoveMember(ctx, 7),
		second(client.UserAdd(ctx, "root", "pw")), second(client.UserGrantRole(ctx, "root", "root")),
		second(client.UserAdd(ctx, "user", "pw")), second(client.AuthEnable(ctx))))
	refused(rpctypes.ErrUserEmpty.Error())
	_, err := adminpb.NewAdminClient(n.clientOf("user").ActiveConnection()).Convert(ctx, &adminpb.ConvertRequest{})
	errIs(t, "a conversion by another user than root", rpctypes.Error(err), rpctypes.ErrPermissionDenied)
	root := n.clientOf("root")
	for _, want := range []bool{true, false} {
		if resp, err := adminpb.NewAdminClient(root.ActiveConnection()).Convert(ctx, &adminpb.ConvertRequest{}); err != nil || resp.Converted != want {
			t.Fatalf("got %v, %v, want %v", resp, err, want)
		}
	}
	errIs(t, "a read without a user", second(client.Get(ctx, "a")), rpctypes.ErrUserEmpty)
	c.noError(second(root.AuthDisable(ctx)))
	if !n.n.oracle.SharedFsync() {
		t.Error("a sole member does not share its fsync")
	}
	for range 2 { // with and without pd's first state in the position
		c.restart(n)
		n.put("a", "1")
	}
	joiner.cfg.SingleGroup = false
	n.addVoter(8, joiner)
	c.start(joiner)
	if rev := joiner.put("b", "2"); rev != 4 || n.n.oracle.SharedFsync() {
		t.Errorf("revision %d, shared fsync %v", rev, n.n.oracle.SharedFsync())
	}
}

func TestRecoverConverted(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, singleGroupMode)
	c.start(c.nodes...)
	n, absent := c.nodes[0], c.nodes[2]
	n.put("a", "before")
	c.stop(n)
	state, old := filepath.Join(n.cfg.DataDir, datadir.StateDir), filepath.Join(t.TempDir(), "state")
	c.noError(os.CopyFS(old, os.DirFS(state)))
	c.start(n)
	c.stop(absent)
	n.convert()
	n.splitConverted("m")
	n.put("z", "after")
	want, rev := listKeys(t, n.client())
	c.stop(c.nodes...)
	// As if n had crashed without a flush since before the conversion.
	c.noError(errors.Join(os.RemoveAll(state), os.Rename(old, state)))

	check := func(x *testNode) {
		t.Helper()
		if got, at := listKeys(t, x.client()); got != want || at < rev+1e9 || len(x.n.oracle.Regions()) != 2 {
			t.Errorf("%s recovered %s at %d in %v, want %s", x.cfg.Name, got, at, x.n.oracle.Regions(), want)
		}
		c.stop(x)
	}
	absent.recoverWith(n)
	check(absent)
	for _, x := range c.nodes[:2] {
		x.cfg.ForceNewCluster = true
		c.start(x)
		check(x)
	}
}

func TestConvertWithLearner(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 2, singleGroupMode)
	n, learner := c.nodes[0], c.nodes[1]
	n.listOnlyItself()
	c.start(n)
	id := mustDo[uint64](t)(n.n.membership.AddMember(within(t), urlStrings(learner.cfg.InitialAdvertisePeerURLs), true))
	learner.cfg.InitialClusterState = config.ClusterExisting
	c.start(learner)
	n.put("a", "1")
	learner.convert()
	if pd := learner.n.oracle.PDGroup(); pd.ID != raftid.PDGroup || !pd.HasRole(learner.n.self, pdpb.Learner) || n.n.oracle.SharedFsync() {
		t.Errorf("placement group %v, shared fsync %v", pd, n.n.oracle.SharedFsync())
	}
	c.eventually("the learner is promoted", func() bool { return learner.n.membership.PromoteMember(within(t), id) == nil })
	if rev := learner.put("b", "2"); rev != 3 {
		t.Errorf("revision %d, want 3", rev)
	}
}
