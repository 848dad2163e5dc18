package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	etcdutl "go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const sessionTTL = 3600

// lostCluster is what remains of a cluster that went on after its copies were made.
type lostCluster struct {
	snapshot, backup string
	// saved is the revision of the copies, and seen the last one that clients saw.
	saved, seen int64
	term        uint64           // the highest that clients saw
	session     clientv3.LeaseID // has the key "member" in the copies, and took a lock after them
}

func loseCluster(t *testing.T) *lostCluster {
	t.Helper()
	if !isBraid(t) {
		t.Skip("etcd restores without a raise")
	}
	c := tc.New(t, bounds, tc.Braid(t), 1).StartAll()
	ctx, kv := bounds.Context(t), c.KV()
	l := &lostCluster{backup: filepath.Join(t.TempDir(), "backup"), session: tc.Value(kv.Grant(ctx, sessionTTL))(t).ID}
	l.saved = tc.Value(kv.Put(ctx, "member", "", clientv3.WithLease(l.session)))(t).Header.Revision
	stream := tc.Value(kv.Snapshot(ctx))(t)
	defer stream.Close()
	l.snapshot = c.WriteFile("snapshot.db", tc.Value(io.ReadAll(stream))(t))
	c.Braid("backup", l.backup).Succeeds()
	for range 50 {
		l.seen = tc.Value(kv.Put(ctx, "lock", "", clientv3.WithLease(l.session)))(t).Header.Revision
	}
	l.term = headerOf(c, c.Nodes[0]).RaftTerm
	c.KillNodes(c.Nodes...)
	return l
}

func restoreAll(c *tc.Cluster, source string, flags ...string) *tc.Cluster {
	c.T.Helper()
	for _, n := range c.Nodes {
		out := bounds.Run(c.T, tc.Braid(c.T), append([]string{"restore", source, "--data-dir", n.DataDir()}, flags...)...).Succeeds()
		if strings.Contains(out, "warning") {
			c.T.Errorf("the restore printed %q", out)
		}
	}
	return c
}

// renewal returns the TTL in the response. An error would make clients try again.
func renewal(c *tc.Cluster, n *proc.Node, id clientv3.LeaseID) int64 {
	t := c.T
	t.Helper()
	stream := tc.Value(pb.NewLeaseClient(c.Client(n).ActiveConnection()).LeaseKeepAlive(bounds.Context(t)))(t)
	tc.Must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}))
	defer func() { tc.Must(t, stream.CloseSend()) }()
	return tc.Value(stream.Recv())(t).TTL
}

func headerOf(c *tc.Cluster, n *proc.Node) *pb.ResponseHeader {
	c.T.Helper()
	return tc.Value(c.Client(n).Get(bounds.Context(c.T), "member"))(c.T).Header
}

func revisionOf(c *tc.Cluster, n *proc.Node) int64 {
	c.T.Helper()
	return headerOf(c, n).Revision
}

// checkNoticed checks that every member tells the clients of the lost cluster, and serves new ones. It returns the
// revision at its end.
func (l *lostCluster) checkNoticed(c *tc.Cluster) (rev int64) {
	t := c.T
	t.Helper()
	for _, n := range c.Nodes {
		ctx, kv := bounds.Context(t), c.Client(n)
		if rev = revisionOf(c, n); rev <= l.seen || rev >= 1<<53 {
			t.Fatalf("%s is at revision %d, and clients have seen %d", n.Name, rev, l.seen)
		}
		if resp := <-kv.Watch(ctx, "lock", clientv3.WithRev(l.seen+1)); !errors.Is(resp.Err(), rpctypes.ErrCompacted) {
			t.Errorf("a resumed watch on %s got %+v", n.Name, resp)
		}
		if ttl := renewal(c, n, l.session); ttl != 0 {
			t.Errorf("%s renewed the old session for %d s", n.Name, ttl)
		}
		if old := tc.Value(kv.TimeToLive(ctx, l.session, clientv3.WithAttachedKeys()))(t); old.TTL != -1 || old.GrantedTTL != sessionTTL || len(old.Keys) != 1 {
			t.Errorf("on %s, the old session is %+v", n.Name, old)
		}
		fresh := tc.Value(kv.Grant(ctx, sessionTTL))(t).ID
		if ttl := renewal(c, n, fresh); ttl != sessionTTL {
			t.Errorf("%s renewed a new session for %d s", n.Name, ttl)
		}
		watch := kv.Watch(ctx, "lock", clientv3.WithRev(rev+1))
		rev = tc.Value(kv.Put(ctx, "lock", "", clientv3.WithLease(fresh)))(t).Header.Revision
		if resp := <-watch; len(resp.Events) != 1 || resp.Events[0].Kv.ModRevision != rev {
			t.Errorf("a new watch on %s got %+v, want revision %d", n.Name, resp, rev)
		}
	}
	return rev
}

func checkRestartKeeps(c *tc.Cluster, rev int64) {
	c.T.Helper()
	c.KillNodes(c.Nodes...)
	c.StartAll()
	for _, n := range c.Nodes {
		if got := revisionOf(c, n); got != rev {
			c.T.Errorf("%s restarted at revision %d, want %d", n.Name, got, rev)
		}
	}
}

// Each cluster is restored from the same state, after clients have used the one before.
func TestClientsNoticeARestore(t *testing.T) {
	l := loseCluster(t)
	for _, tt := range []struct {
		name, source string
		members      int
		flags        []string
		bump         uint64
	}{
		{"snapshot", l.snapshot, 3, []string{"--region-split-keys=m"}, 0},
		{"backup", l.backup, 1, nil, 0},
		{"single group", l.snapshot, 3, []string{"--single-group"}, 0},
		{"etcdutl", "", 1, nil, 0},
		{"bump", l.snapshot, 1, nil, 1_000_000_000},
		{"single group with a bump", l.backup, 1, []string{"--single-group"}, 1_000_000_000},
		{"etcdutl with a bump", "", 1, nil, 1_000_000_000},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := tc.New(t, bounds, tc.Braid(t), tt.members, tt.flags...)
			if n := c.Nodes[0]; tt.source == "" {
				tc.Must(t, etcdutl.NewV3(zap.NewNop()).Restore(etcdutl.RestoreConfig{
					SnapshotPath: l.snapshot, Name: n.Name, OutputDataDir: n.DataDir(), PeerURLs: []string{n.PeerURL()},
					InitialCluster: n.InitialCluster, InitialClusterToken: "restored", RevisionBump: tt.bump, MarkCompacted: tt.bump > 0,
				}))
			} else if tt.bump > 0 {
				restoreAll(c, tt.source, fmt.Sprint("--bump-revision=", tt.bump), "--mark-compacted")
			} else {
				restoreAll(c, tt.source)
			}
			l.seen = l.checkNoticed(c.StartAll())
			if term := headerOf(c, c.Nodes[0]).RaftTerm; term <= l.term {
				t.Errorf("the Raft term is %d, and clients have seen %d", term, l.term)
			}
			checkRestartKeeps(c, l.seen)
			l.term = headerOf(c, c.Nodes[0]).RaftTerm
			if ttl := renewal(c, c.Nodes[0], l.session); ttl != 0 {
				t.Errorf("after a restart, the old session was renewed for %d s", ttl)
			}
		})
	}
}

// The founder is absent until the others have raised the revision and written.
func TestLateFounderDoesNotRaiseAgain(t *testing.T) {
	l := loseCluster(t)
	for _, flags := range [][]string{nil, {"--single-group"}} {
		c := restoreAll(tc.New(t, bounds, tc.Braid(t), 3, flags...), l.snapshot)
		c.StartNodes(c.Nodes[:2]...)
		rev := tc.Value(c.KV().Put(bounds.Context(t), "new", ""))(t).Header.Revision
		c.StartNodes(c.Nodes[2])
		if got := revisionOf(c, c.Nodes[2]); got != rev || rev <= l.seen {
			t.Errorf("with %q, the late founder is at revision %d, the others wrote %d, and clients had seen %d", flags, got, rev, l.seen)
		}
		c.KillNodes(c.Nodes...)
	}
}

func TestKeepRevisionIsExact(t *testing.T) {
	l := loseCluster(t)
	for _, source := range []string{l.snapshot, l.backup} {
		c := restoreAll(tc.New(t, bounds, tc.Braid(t), 1), source, "--keep-revision").StartAll()
		if rev, ttl := revisionOf(c, c.Nodes[0]), renewal(c, c.Nodes[0], l.session); rev != l.saved || ttl != sessionTTL {
			t.Errorf("%s: revision %d and TTL %d, want %d and %d", filepath.Base(source), rev, ttl, l.saved, sessionTTL)
		}
		c.KillNodes(c.Nodes...)
	}
}

func TestRestoredLeaseRunsOut(t *testing.T) {
	if !isBraid(t) {
		t.Skip("etcd has no such command")
	}
	source, backup := tc.New(t, bounds, tc.Braid(t), 1).StartAll(), filepath.Join(t.TempDir(), "backup")
	var id clientv3.LeaseID
	bounds.Eventually(t, "a backup with the short lease", func(ctx context.Context) error {
		backup = filepath.Join(t.TempDir(), "backup")
		id = tc.Value(source.KV().Grant(ctx, 4))(t).ID
		_, err := source.KV().Put(ctx, "member", "", clientv3.WithLease(id))
		if out := source.Braid("backup", backup).Succeeds(); err == nil && !strings.Contains(out, "with 1 key and 1 lease ") {
			return errors.New(out)
		}
		return err
	})
	c := restoreAll(tc.New(t, bounds, tc.Braid(t), 1), backup).StartAll()
	bounds.Eventually(t, "the key to expire under renewals", func(ctx context.Context) error {
		ttl := renewal(c, c.Nodes[0], id)
		if got := tc.Value(c.KV().Get(ctx, "member"))(t); got.Count > 0 {
			return fmt.Errorf("it exists, and was renewed for %d s", ttl)
		}
		return nil
	})
}

// Members go back to the previous release one by one, and return.
func TestRestoredClusterRunsOnPreviousRelease(t *testing.T) {
	l := loseCluster(t)
	previous := tc.Value(tc.Value(etcdbin.FindRelease(etcdbin.Previous))(t).Binary())(t)
	for _, flags := range [][]string{nil, {"--single-group"}} {
		c := restoreAll(tc.New(t, bounds, tc.Braid(t), 3, flags...), l.snapshot)
		c.StartNodes(c.Nodes[:2]...)
		rev := revisionOf(c, c.Nodes[0])
		for _, n := range []*proc.Node{c.Nodes[2], c.Nodes[1], c.Nodes[0]} {
			if n != c.Nodes[2] { // that one applies the raise from the log
				c.StopNodes(n)
			}
			n.Bin = previous
			c.StartNodes(n)
			if got := revisionOf(c, n); got != rev {
				t.Fatalf("with %q, %s went back at revision %d, want %d", flags, n.Name, got, rev)
			}
		}
		if ttl := tc.Value(c.KV().TimeToLive(bounds.Context(t), l.session))(t); ttl.TTL <= 0 || ttl.GrantedTTL != sessionTTL {
			t.Errorf("with %q, the previous release sees the old session as %+v", flags, ttl)
		}
		rev = tc.Value(c.KV().Put(bounds.Context(t), "new", ""))(t).Header.Revision
		for _, n := range c.Nodes {
			n.Bin = tc.Braid(t)
		}
		checkRestartKeeps(c, rev)
		l.checkNoticed(c)
		c.KillNodes(c.Nodes...)
	}
}
