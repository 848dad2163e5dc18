package node

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/recovery"
)

func listKeys(t *testing.T, c *clientv3.Client) (string, int64) {
	t.Helper()
	resp := mustDo[*clientv3.GetResponse](t)(c.Get(within(t), "", clientv3.WithPrefix()))
	return fmt.Sprint(resp.Kvs), resp.Header.Revision
}

func snapshotFailure(t *testing.T, c *clientv3.Client) string {
	r, err := c.Snapshot(within(t))
	if err == nil {
		_, err = io.Copy(io.Discard, r)
		err = errors.Join(err, r.Close())
	}
	return fmt.Sprint(err)
}

// recoverWith does what "braid recover" does, and starts the node.
func (n *testNode) recoverWith(others ...*testNode) {
	t, o := n.t, recovery.Options{Dir: n.cfg.DataDir}
	t.Helper()
	for _, other := range others {
		o.From = append(o.From, other.cfg.DataDir)
	}
	r := mustDo[*recovery.Recovery](t)(recovery.Prepare(within(t), o))
	if err := errors.Join(second(r.Commit(within(t))), r.Close()); err != nil {
		t.Fatal(err)
	}
	n.start(n)
}

// Two of three members are lost. The survivor saves a snapshot, forces a new cluster and grows again.
func TestForceNewCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("restarts three clusters several times")
	}
	t.Parallel()
	shapes(t, 3, func(t *testing.T, c *testCluster) {
		ctx, n, old := within(t), c.nodes[0], c.nodes[1]
		cl := n.client()
		lease := mustDo[*clientv3.LeaseGrantResponse](t)(cl.Grant(ctx, 1000))
		if err := errors.Join(second(cl.Put(ctx, "zz", "", clientv3.WithLease(lease.ID))), second(cl.Put(ctx, "aa", "", clientv3.WithLease(lease.ID))),
			second(cl.Put(ctx, "b", "1")), second(cl.Put(ctx, "b", "2")), second(cl.Put(ctx, "c", "")), second(cl.Delete(ctx, "c")),
			second(cl.UserAdd(ctx, "root", "pw")), second(cl.UserGrantRole(ctx, "root", "root")), second(cl.AuthEnable(ctx))); err != nil {
			t.Fatal(err)
		}
		root := n.clientOf("root")
		want, rev := listKeys(t, root)
		regions, clusterID, memberID := len(n.n.oracle.Regions()), n.n.cluster, uint64(n.n.self)
		// A login needs a quorum, and a client with a password logs in for every stream.
		login := mustDo[*clientv3.AuthenticateResponse](t)(cl.Authenticate(ctx, "root", "pw"))
		withToken := mustDo[*clientv3.Client](t)(clientv3.New(clientv3.Config{Endpoints: cl.Endpoints(), Token: login.Token}))
		defer withToken.Close()
		c.stop(c.nodes[1:]...)

		anonymous := make(chan string, 1)
		go func() { anonymous <- snapshotFailure(t, cl) }()
		saved, err := restore.Run(ctx, snapshot(t, withToken), filepath.Join(t.TempDir(), "restored"), restore.Options{})
		if err != nil || int64(saved.Revision) != rev || saved.Keys != 3 || saved.Leases != 1 || !strings.Contains(fmt.Sprint(saved.Settings), "authUsers/root") {
			t.Errorf("snapshot without a quorum at revision %d: %+v, %v", rev, saved, err)
		}
		if got := <-anonymous; !strings.Contains(got, rpctypes.ErrUserEmpty.Error()) {
			t.Errorf("snapshot without a user: %s", got)
		}
		if n.logs.FilterMessageSnippet("possibly stale").Len() != 1 {
			t.Error("the snapshot is not logged as possibly stale")
		}

		n.cfg.ForceNewCluster, n.cfg.SplitKeys = true, nil
		var raised int64
		for range 2 { // the second time changes nothing
			c.restart(n)
			root = n.clientOf("root")
			got, at := listKeys(t, root)
			if raised == 0 {
				raised = at
			}
			if got != want || at != raised || at < rev+1e9 || len(n.n.oracle.Regions()) != regions {
				t.Fatalf("recovered %s at %d in %d regions, had %s at %d in %d", got, at, len(n.n.oracle.Regions()), want, rev, regions)
			}
		}
		list := mustDo[*clientv3.MemberListResponse](t)(root.MemberList(ctx))
		if len(list.Members) != 1 || list.Members[0].ID != memberID || list.Header.ClusterId != clusterID {
			t.Errorf("members: %v", list)
		}
		errIs(t, "a read without a user", second(n.client().Get(ctx, "b")), rpctypes.ErrUserEmpty)
		if w := <-root.Watch(ctx, "b", clientv3.WithRev(rev+1)); w.CompactRevision != raised {
			t.Errorf("a resumed watch: %+v", w)
		}
		errIs(t, "a renewal", second(root.KeepAliveOnce(ctx, lease.ID)), rpctypes.ErrLeaseNotFound)

		old.refusesToStart("superseded by an offline recovery")

		urls := old.cfg.InitialCluster
		old.cfg.DataDir, old.cfg.InitialClusterState = old.cfg.DataDir+"-new", "existing"
		old.cfg.InitialCluster = types.URLsMap{"n0": urls["n0"], "n1": urls["n1"]}
		mustDo[*clientv3.MemberAddResponse](t)(root.MemberAdd(ctx, urls["n1"].StringSlice()))
		c.start(old)
		joined := old.clientOf("root")
		if got, _ := listKeys(t, joined); got != want {
			t.Errorf("the new member has %s, want %s", got, want)
		}
		mustDo[*clientv3.LeaseRevokeResponse](t)(joined.Revoke(ctx, lease.ID))
		if left := mustDo[*clientv3.GetResponse](t)(root.Get(ctx, "", clientv3.WithPrefix())); left.Count != 1 {
			t.Errorf("after revoking the lease: %v", left.Kvs)
		}

		c.restart(n) // with the forgotten flag
		root = n.clientOf("root")
		if list := mustDo[*clientv3.MemberListResponse](t)(root.MemberList(ctx)); len(list.Members) != 2 {
			t.Errorf("members after a restart with the same flags: %v", list.Members)
		}

		// A member that joined the recovered cluster can be the survivor of the next loss.
		want, _ = listKeys(t, joined)
		c.stop(n, old)
		old.recoverWith(n)
		if got, _ := listKeys(t, old.clientOf("root")); got != want {
			t.Errorf("recovered again: %s, want %s", got, want)
		}
	})
}

// With three replicas on five members, no survivor has every region.
func TestRecoverFromSeveralSurvivors(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 5, splitAt("b", "c", "d", "e"), func(c *config.Config) { c.RegionReplicas = 3 })
	c.start(c.nodes...)
	n := c.nodes[0]
	for _, key := range "abcde" {
		n.put(string(key), "1")
	}
	var want string
	for _, survivor := range c.nodes[:3] { // a read waits for the local replicas
		want, _ = listKeys(t, survivor.client())
	}
	c.stop(c.nodes[1:]...)
	if got := snapshotFailure(t, n.client()); strings.Count(got, "no replica") != 2 {
		t.Errorf("snapshot: %s", got)
	}
	c.stop(n)
	n.cfg.ForceNewCluster = true
	var incomplete *recovery.IncompleteError
	if err := n.tryStart(within(t)); !errors.As(err, &incomplete) || len(incomplete.Ranges) != 2 {
		t.Fatalf("--force-new-cluster: %v", err)
	}

	n.cfg.ForceNewCluster = false
	n.recoverWith(c.nodes[1:3]...)
	if got, _ := listKeys(t, n.client()); got != want {
		t.Errorf("recovered %s, want %s", got, want)
	}
}
