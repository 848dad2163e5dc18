package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
)

// snapshot saves what a client is sent.
func snapshot(t *testing.T, c *clientv3.Client) string {
	t.Helper()
	r, err := c.Snapshot(within(t))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	name := filepath.Join(t.TempDir(), "db")
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(f, r); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	return name
}

// TestRestore begins a store of three nodes with a snapshot of another one.
func TestRestore(t *testing.T) {
	t.Parallel()
	shapes(t, 3, func(t *testing.T, to *testCluster) {
		ctx := within(t)
		from := newCluster(t, 1, splitAt("k"))
		from.start(from.nodes...)
		n := from.nodes[0]
		c := n.client()
		for i := range 40 {
			n.put(fmt.Sprintf("%c", 'a'+i%20), fmt.Sprint(i))
		}
		lease, err := c.Grant(ctx, 1000)
		if err != nil {
			t.Fatal(err)
		}
		for _, err := range []error{
			second(c.Delete(ctx, "c")), second(c.Put(ctx, "leased", "", clientv3.WithLease(lease.ID))), second(c.Put(ctx, "zz", "", clientv3.WithLease(lease.ID))),
			second(c.UserAdd(ctx, "root", "pw")), second(c.UserGrantRole(ctx, "root", "root")), second(c.AuthEnable(ctx)),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		root := n.clientOf("root")
		file := snapshot(t, root)
		want, err := root.Get(ctx, "", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}

		// The store of the other shape runs already: it is made anew from the snapshot.
		to.stop(to.nodes...)
		for _, n := range to.nodes {
			if err := os.RemoveAll(n.cfg.DataDir); err != nil {
				t.Fatal(err)
			}
			if _, err := restore.Run(ctx, file, n.cfg.DataDir, restore.Options{KeepRevision: true, Logger: zap.NewNop()}); err != nil {
				t.Fatal(err)
			}
		}
		to.start(to.nodes...)
		for _, n := range to.nodes {
			if _, err := n.client().Get(ctx, "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
				t.Errorf("node %d, without a name: %v", n.i, err)
			}
			root := n.clientOf("root")
			got, err := root.Get(ctx, "", clientv3.WithPrefix())
			if err != nil || got.Header.Revision != want.Header.Revision || fmt.Sprint(got.Kvs) != fmt.Sprint(want.Kvs) {
				t.Errorf("node %d has revision %d and %v, %v; want %d and %v", n.i, got.Header.GetRevision(), got.Kvs, err, want.Header.Revision, want.Kvs)
			}
		}
		root = to.nodes[2].clientOf("root")
		put, err := root.Put(ctx, "new", "")
		if err != nil || put.Header.Revision != want.Header.Revision+1 {
			t.Fatalf("the first put: %v, %v; want revision %d", put, err, want.Header.Revision+1)
		}
		if _, err := root.Get(ctx, "a", clientv3.WithRev(want.Header.Revision-1)); !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("a read before the snapshot, which has no history: %v", err)
		}
		if l, err := root.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys()); err != nil || len(l.Keys) != 2 || l.GrantedTTL != 1000 {
			t.Errorf("the lease: %v, %v", l, err)
		}
		if _, err := root.Revoke(ctx, lease.ID); err != nil {
			t.Error(err)
		}
		if got, err := root.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || got.Count != int64(len(want.Kvs)-1) {
			t.Errorf("%d keys after the end of the lease, %v; want %d", got.Count, err, len(want.Kvs)-1)
		}
		to.restart(to.nodes...)
		if got, err := to.nodes[1].clientOf("root").Get(ctx, "a"); err != nil || len(got.Kvs) != 1 || got.Header.Revision != want.Header.Revision+2 {
			t.Errorf("after a restart: %v, %v", got, err)
		}
	})
}

// TestRestoreLate keeps a restored node waiting beside a cluster that was not made from its snapshot.
func TestRestoreLate(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	from := newCluster(t, 1)
	from.start(from.nodes...)
	from.nodes[0].put("a", "1")
	file := snapshot(t, from.nodes[0].client())
	c := newCluster(t, 3)
	c.start(c.nodes[:2]...)
	c.nodes[0].put("b", "1")
	c.nodes[1].get("b")
	late := c.nodes[2]
	if _, err := restore.Run(context.Background(), file, late.cfg.DataDir, restore.Options{Logger: zap.NewNop()}); err != nil {
		t.Fatal(err)
	}
	waiting, _ := c.launch(late)
	late.awaitLogged("was not restored, and this member was", waiting)
	c.nodes[0].put("b", "2")
}

// TestRestoreUnlike restores one member of three from the same file with other options: the others form the cluster.
func TestRestoreUnlike(t *testing.T) {
	skipIfShort(t)
	t.Parallel() // it mostly waits
	from := newCluster(t, 1)
	from.start(from.nodes...)
	from.nodes[0].put("a", "1")
	file := snapshot(t, from.nodes[0].client())
	for _, unlike := range []restore.Options{{Bump: 1000}, {}} {
		c := newCluster(t, 3)
		for i, n := range c.nodes {
			o := restore.Options{Bump: 10}
			if i == 2 {
				o = unlike
			}
			o.Logger = zap.NewNop()
			if _, err := restore.Run(t.Context(), file, n.cfg.DataDir, o); err != nil {
				t.Fatal(err)
			}
		}
		var wg sync.WaitGroup
		var odd error
		wg.Go(func() { odd = c.nodes[2].tryStart(within(t)) })
		c.start(c.nodes[:2]...)
		wg.Wait()
		if odd == nil || !strings.Contains(odd.Error(), "2 of 3 members refuse this node") || !strings.Contains(odd.Error(), "restored at revision 12 and compacted at") {
			t.Errorf("with %+v: %v", unlike, odd)
		}
		if got := c.nodes[0].put("a", "2"); got < 13 {
			t.Errorf("the first revision is %d", got)
		}
	}
}

// TestRestoreUnfinished says what is wrong with a directory whose restore was killed.
func TestRestoreUnfinished(t *testing.T) {
	n := newCluster(t, 1).nodes[0]
	for _, dir := range []string{datadir.RestoringDir, datadir.StateDir} {
		if err := os.MkdirAll(filepath.Join(n.cfg.DataDir, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.tryStart(within(t)); err == nil || !strings.Contains(err.Error(), "holds a restore that has not finished") {
		t.Errorf("a start: %v", err)
	}
}

// TestRestoreElsewhere: of more than three nodes each keeps the keys of its own regions only.
func TestRestoreElsewhere(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	from := newCluster(t, 1)
	from.start(from.nodes...)
	const keys = 26
	for i := range keys {
		from.nodes[0].put(fmt.Sprintf("%c", 'a'+i), "1")
	}
	ctx := within(t)
	lease, err := from.nodes[0].client().Grant(ctx, 1000)
	if err != nil {
		t.Fatal(err)
	}
	file := snapshot(t, from.nodes[0].client())
	c := newCluster(t, 5, threeReplicas, splitAt("c", "f", "k", "p", "r", "x"))
	for _, n := range c.nodes {
		if _, err := restore.Run(ctx, file, n.cfg.DataDir, restore.Options{Logger: zap.NewNop()}); err != nil {
			t.Fatal(err)
		}
	}
	check := func() {
		t.Helper()
		for _, n := range c.nodes {
			want := int64(0)
			for i := range keys {
				for _, h := range n.n.host.All() {
					if h.Descriptor().Span.Contains([]byte{'a' + byte(i)}) {
						want++
					}
				}
			}
			if got := n.n.engine.LiveKeys(); got != want || got == keys {
				t.Errorf("node %d keeps %d keys, and its regions have %d", n.i, got, want)
			}
			if got, err := n.client().Get(ctx, "", clientv3.WithPrefix()); err != nil || len(got.Kvs) != keys {
				t.Errorf("node %d reads %v, %v", n.i, got, err)
			}
			home, _ := n.n.router.LeaseHome(int64(lease.ID))
			has := false
			if err := n.n.engine.Records(mvcc.RecordLease, mvcc.Span{}, func(mvcc.RecordKey, []byte) bool { has = true; return true }); err != nil {
				t.Error(err)
			}
			if _, here := home.PeerOn(n.n.self); has != here {
				t.Errorf("node %d has the lease: %v; its region: %v", n.i, has, here)
			}
		}
	}
	c.start(c.nodes...)
	check()
	c.restart(c.nodes...)
	check()
}
