package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/backup/etcddir/etcdfixture"
	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/host"
	"braid/region/pin"
	"braid/region/regionpb"
	"braid/router"
)

// pausedExport calls meanwhile after the export has chosen its revision and before it reads a key.
type pausedExport struct {
	meanwhile func()
	kvs       []*mvccpb.KeyValue
}

func (e *pausedExport) Begin(mvcc.Revision) error {
	if e.meanwhile == nil {
		return errors.New("the export restarted")
	}
	e.meanwhile()
	e.meanwhile = nil
	return nil
}

func (e *pausedExport) Key(v *mvcc.Version) error {
	e.kvs = append(e.kvs, &mvccpb.KeyValue{Key: v.Key, Value: v.Value, CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version, Lease: v.Lease})
	return nil
}

func (e *pausedExport) Lease(int64, regionpb.LeaseRecord) error { return nil }

func (n *testNode) awaitCollected(rev int64) {
	n.t.Helper()
	n.eventually(fmt.Sprintf("%s has collected through %d", n.cfg.Name, rev), func() bool {
		return !slices.ContainsFunc(n.n.host.All(), func(r *host.Replica) bool {
			through, err := r.Collected()
			return err != nil || int64(through) < rev
		})
	})
}

// awaitPinsShared waits until every node polls the others.
func (c *testCluster) awaitPinsShared() {
	for _, n := range c.nodes {
		c.eventually("the cluster version has risen", func() bool { return len(pin.Peers(n.n.table(), n.n.self)) == len(c.nodes)-1 })
	}
}

func TestExportSurvivesCompaction(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("cluster test")
	}
	c := newCluster(t, 4, threeReplicas)
	c.tune.pinTTL = patience
	c.start(c.nodes...)
	c.awaitPinsShared()
	c.eventually("the scheduler is paused", func() bool { return c.nodes[0].n.membership.PauseScheduler(within(t), true) == nil })
	// The holder has no replica, so only remote stores protect its revision.
	d := c.nodes[0].regionOf("a")
	at := slices.IndexFunc(c.nodes, func(n *testNode) bool { return !d.HasRole(n.n.self, pdpb.Voter) })
	holder, other := c.nodes[at], c.nodes[(at+1)%4]
	cli := holder.client()
	holder.put("a", "old")
	holder.put("z", "old")
	want, pinned := listKeys(t, cli)
	var compacted int64
	export := &pausedExport{meanwhile: func() {
		holder.put("a", "new")
		compacted = holder.put("z", "new")
		mustDo[*pb.CompactionResponse](t)(holder.kv.Compact(within(t), &pb.CompactionRequest{Revision: compacted}))
		for _, n := range c.nodes {
			n.eventually("the node knows of the pin", func() bool { return n.logs.FilterMessageSnippet("waiting for a snapshot or backup").Len() > 0 })
			// A physical compaction waits for the node's GC even if it is refused.
			if _, err := n.client().Compact(within(t), compacted, clientv3.WithCompactPhysical()); !errors.Is(err, rpctypes.ErrCompacted) {
				t.Errorf("repeated compaction: %v", err)
			}
		}
		if _, err := cli.Get(within(t), "a", clientv3.WithRev(pinned)); !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("client read at the pinned revision: %v", err)
		}
		holder.splitNow("m")
		holder.eventually("the split is known", func() bool { return len(holder.n.oracle.Regions()) == 2 })
		holder.moveReplica("z", other, holder)
		c.restart(other)
	}}
	if err := holder.n.router.Export(within(t), export, router.ExportOptions{PageTimeout: patience, Begin: export.Begin}); err != nil || fmt.Sprint(export.kvs) != want {
		t.Fatalf("exported %v, %v; want %v", export.kvs, err, want)
	}
	for _, n := range c.nodes {
		n.awaitCollected(compacted)
	}
}

func TestPinEndsWithItsHolder(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, singleGroupMode)
	c.start(c.nodes...)
	c.awaitPinsShared()
	holder, n := c.nodes[0], c.nodes[1]
	holder.n.oracle.Pin()
	rev := n.put("a", "1")
	mustDo[*pb.CompactionResponse](t)(n.kv.Compact(within(t), &pb.CompactionRequest{Revision: rev}))
	c.stop(holder)
	n.awaitCollected(rev)
}

func saveBackup(ctx context.Context, c *clientv3.Client, dir string) (*backup.Manifest, error) {
	stream, err := backuppb.NewBackupClient(c.ActiveConnection()).Export(ctx, &backuppb.ExportRequest{})
	if err != nil {
		return nil, err
	}
	return backup.Save(dir, stream.Recv, backup.Options{RangeBytes: 100})
}

func TestRestoreShares(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("cluster test")
	}
	const keys, leaseCount = 32, 8
	ctx, dir := within(t), t.TempDir()
	from := newCluster(t, 1, splitAt("k"))
	from.start(from.nodes...)
	cli := from.nodes[0].client()
	var leases []clientv3.LeaseID
	for range leaseCount {
		leases = append(leases, mustDo[*clientv3.LeaseGrantResponse](t)(cli.Grant(ctx, 10000)).ID)
	}
	var puts []clientv3.Op // one revision, spread over the key space as lease records are
	for i := range keys {
		puts = append(puts, clientv3.OpPut(string([]byte{byte(i * 8)}), "value", clientv3.WithLease(leases[i%leaseCount])))
	}
	if err := errors.Join(second(cli.Txn(ctx).Then(puts...).Commit()), second(cli.UserAdd(ctx, "root", "pw")), second(cli.UserAdd(ctx, "alice", "pw")),
		second(cli.UserGrantRole(ctx, "root", "root")), second(cli.AuthEnable(ctx))); err != nil {
		t.Fatal(err)
	}
	if _, err := saveBackup(ctx, from.nodes[0].clientOf("alice"), dir); !errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) {
		t.Errorf("backup by an ordinary user: %v", err)
	}
	root := from.nodes[0].clientOf("root")
	want, rev := listKeys(t, root)
	mustDo[*backup.Manifest](t)(saveBackup(ctx, root, dir))

	to := newCluster(t, 4)
	var restoredKeys, restoredLeases int64
	for _, n := range to.nodes {
		cluster := &datadir.InitialCluster{ID: n.cfg.ClusterID(), Self: raftid.StoreID(n.cfg.MemberID())}
		for _, m := range n.cfg.Members() {
			cluster.Founders = append(cluster.Founders, pdpb.Store{ID: raftid.StoreID(m.ID), Name: m.Name, PeerURLs: m.PeerURLs})
		}
		res := mustDo[*restore.Result](t)(restore.Run(ctx, dir, n.cfg.DataDir, restore.Options{Cluster: cluster, Replicas: 3, KeepRevision: true}))
		restoredKeys, restoredLeases = restoredKeys+res.Keys, restoredLeases+res.Leases
		if whole := mustDo[*restore.Result](t)(restore.Run(ctx, dir, t.TempDir(), restore.Options{KeepRevision: true})); whole.Keys != keys || whole.ID == res.ID {
			t.Errorf("a full restore has %d keys and id %x; the share has id %x", whole.Keys, whole.ID, res.ID)
		}
		// The directory decides the members and their shares, whatever the flags say.
		n.cfg.InitialClusterToken, n.cfg.SplitKeys, n.cfg.SingleGroup = n.cfg.Name, [][]byte{{1}}, true
		if err := n.tryStart(ctx); err == nil || !strings.Contains(err.Error(), "share of a backup") {
			t.Fatalf("start of a share in single-group mode: %v", err)
		}
		n.cfg.SingleGroup = false
	}
	if restoredKeys != 3*keys || restoredLeases != 3*leaseCount {
		t.Errorf("the members hold %d keys and %d leases, want three copies of each", restoredKeys, restoredLeases)
	}
	// Release 0.8 must refuse the directories, because it would bootstrap with other shares.
	for _, n := range to.nodes {
		if text := mustDo[[]byte](t)(os.ReadFile(filepath.Join(n.cfg.DataDir, datadir.RestoredFile))); !strings.Contains(string(text), `"Format": 3,`) {
			t.Errorf("%s has %s, want format 3", n.cfg.Name, text)
		}
	}
	to.start(to.nodes...)
	to.restart(to.nodes[0])
	var chosen []string
	for _, d := range to.nodes[0].n.oracle.Regions() {
		if !d.AutoSplit {
			chosen = append(chosen, string(d.Span.Start))
		}
	}
	if want := []string{"", "\x01", "k"}; !slices.Equal(chosen, want) {
		t.Errorf("the operator's boundaries are %q, want %q", chosen, want)
	}
	for _, n := range to.nodes {
		if _, err := n.client().Get(ctx, "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
			t.Errorf("anonymous read: %v", err)
		}
		root = n.clientOf("root")
		if got, gotRev := listKeys(t, root); got != want || gotRev != rev {
			t.Errorf("%s has %s at %d, want %s at %d", n.cfg.Name, got, gotRev, want, rev)
		}
	}
	for _, id := range leases {
		to.eventually("the lease is revoked", func() bool { return errors.Is(second(root.Revoke(ctx, id)), rpctypes.ErrLeaseNotFound) })
	}
	if got, gotRev := listKeys(t, root); got != "[]" || gotRev != rev+leaseCount {
		t.Errorf("after revoking all leases: %s at %d", got, gotRev)
	}
}

func TestStartOnEtcdDirectory(t *testing.T) {
	if testing.Short() {
		t.Skip("cluster test")
	}
	for i, version := range etcdfixture.Versions {
		t.Run(version, func(t *testing.T) {
			dir, want := etcdfixture.Unpack(t, version)
			// With the early database, the users come from the WAL.
			if err := os.Rename(filepath.Join(dir, "early.db"), filepath.Join(dir, "killed/member/snap/db")); err != nil {
				t.Fatal(err)
			}
			c := newCluster(t, 1, func(c *config.Config) { c.DataDir, c.SingleGroup = filepath.Join(dir, "killed"), i == 1 })
			n := c.nodes[0]
			c.start(n)
			if got, _ := listKeys(t, n.clientOf("root")); got != fmt.Sprint(want.Kvs) {
				t.Errorf("got %s, want %v", got, want.Kvs)
			}
			h := mustDo[*clientv3.PutResponse](t)(n.clientOf("alice").Put(within(t), "app/2", "")).Header
			if h.ClusterId != want.Header.ClusterId || h.MemberId != want.Header.MemberId || h.Revision != want.Header.Revision+1 {
				t.Errorf("first put has header %v, after etcd's %v", h, want.Header)
			}
			c.restart(n)
			if _, rev := listKeys(t, n.clientOf("root")); rev != h.Revision {
				t.Errorf("revision %d after a restart, want %d", rev, h.Revision)
			}
		})
	}
}
