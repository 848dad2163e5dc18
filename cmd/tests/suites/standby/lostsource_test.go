package standby

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	etcdutl "go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"

	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

// TestForce promotes a standby that lacks the last writes of a lost source, which a client has seen.
func TestForce(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	link, address := startProxy(t, source.Nodes[0]), startProxy(t, source.Nodes[0])
	source.put("a", "", withLease(source, 10_000))
	s := startStandby(source, 1, "--standby-of="+link.url())
	source.put("b", "", withLease(source, 10_000))
	lease := source.grant(10_000) // only a listing finds a lease without keys, and with it the TTL of the one before
	want := source.record()
	s.checkEqual(want)
	s.promote("--force").Fails("source is running")

	receive := func(w clientv3.WatchChan) {
		if resp := <-w; len(resp.Events) == 0 {
			t.Fatalf("want an event, got %+v", resp)
		}
	}
	watch := func(c *clientv3.Client) clientv3.WatchChan {
		w := c.Watch(bounds.Context(t), "", clientv3.WithPrefix(), clientv3.WithRev(want.Revision))
		receive(w)
		return w
	}
	ahead, local := watch(source.DialURLs(address.url())), watch(s.KV())
	link.switchTo(nil)
	var lost int64
	for range 20 {
		lost = source.put("/lost", "")
		receive(ahead)
	}
	source.KillNodes(source.Nodes...)

	s.promoteNow().Fails("failed to reach the source")
	s.promote("--force", "--dry-run").Succeeds(fmt.Sprint("revisions through ", want.Revision))
	s.checkReadOnly()
	c := s.beginCutover("--force")
	address.switchTo(s.Nodes[0])
	address.awaitConnection(t)
	c.to.exit(0)
	c.Succeeds(fmt.Sprint("revisions through ", want.Revision))
	s.checkMode("multi-group")

	got := s.record()
	tc.Must(t, randomhistory.DiffAt(want, want.Revision, got, got.Revision))
	tc.Must(t, randomhistory.DiffLeasesAndAuth(want, got))
	if _, err := s.KV().KeepAliveOnce(bounds.Context(t), lease); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		t.Errorf("renewing a lease of the lost source: %v", err)
	}
	tc.Value(s.KV().KeepAliveOnce(bounds.Context(t), s.grant(10_000)))(t)
	if rev := s.put("/new", ""); rev <= lost {
		t.Errorf("a new write has revision %d, and clients have seen %d", rev, lost)
	}
	for name, w := range map[string]clientv3.WatchChan{"the source": ahead, "the standby": local} {
		if resp := <-w; !errors.Is(resp.Err(), rpctypes.ErrCompacted) {
			t.Errorf("a watch that began on %s got %+v, want it compacted", name, resp)
		}
	}
}

// checkStopped checks a standby that cannot continue: it says why, also after a restart, keeps what it has, and is
// not promoted in place of a source that serves.
func (s *standby) checkStopped(problem string, want randomhistory.Recording) {
	s.T.Helper()
	for range 2 {
		s.awaitProblem(problem)
		s.T.Log(s.awaitPhase("failed").Problem)
		s.promoteNow().Fails(problem)
		s.promote("--force").Fails("source is running")
		s.checkEqual(want)
		s.checkReadOnly()
		s.source.put("/serves", "")
		s.crash(s.Nodes...)
	}
}

func TestCompactedSource(t *testing.T) {
	forSources(t, []program{etcd}, func(t *testing.T, p program) {
		source := startSource(t, p, 1)
		source.put("a", "")
		s := startStandby(source, 1)
		source.put("b", "")
		want := source.record()
		s.checkEqual(want)
		s.KillNodes(s.Nodes...)
		tc.Must(t, tc.ErrOf(source.KV().Delete(bounds.Context(t), "a")))
		source.compact(source.put("c", ""))
		s.StartAll()
		s.checkStopped("has compacted", want)
	})
}

// TestRestoredSource restores the source from an older snapshot, under the same cluster id, and writes to it again.
func TestRestoredSource(t *testing.T) {
	t.Parallel()
	for _, p := range []program{etcd, braid} {
		for name, keys := range map[string][]string{
			"behind":    {"x"},
			"level":     {"x", "y"},
			"overtaken": {"x", "y", "z", "z"},
		} {
			t.Run(p.name+" "+name, func(t *testing.T) {
				if name == "overtaken" && p.name == etcd.name {
					inShort(t)
				} else {
					inLong(t)
				}
				s, want := followRestored(t, p, []string{"b", "c"}, keys)
				s.checkStopped("as after a restore", want)
			})
		}
	}
}

// TestRestoredSourceWithEqualCursor repeats the standby's last revision on the restored source, so that following
// continues. Only the cut-over's comparison can find the difference.
func TestRestoredSourceWithEqualCursor(t *testing.T) {
	inShort(t)
	s, _ := followRestored(t, etcd, []string{"b", "c"}, []string{"x", "c", "d"})
	s.catchUp()
	s.promoteNow("--dry-run").Fails("differs from its source")
	s.promoteNow().Fails("differs from its source")
	s.source.put("/serves", "")
	s.checkReadOnly()
}

// followRestored returns a standby that has followed puts of the lost keys, and a recording of that. Its source was
// then restored to before them, and has had puts of the other keys.
func followRestored(t *testing.T, p program, lost, others []string) (*standby, randomhistory.Recording) {
	source := startSource(t, p, 1)
	n := source.Nodes[0]
	source.put("a", "")
	link := startProxy(t, n)
	s := startStandby(source, 1, "--standby-of="+link.url())
	stream, err := source.KV().Snapshot(bounds.Context(t))
	tc.Must(t, err)
	defer stream.Close()
	data, err := io.ReadAll(stream)
	tc.Must(t, err)
	snapshot := source.WriteFile("snapshot.db", data)
	for _, key := range lost {
		source.put(key, "")
	}
	want, id := source.record(), source.get("a").Header.ClusterId
	s.checkEqual(want)

	link.switchTo(nil)
	source.KillNodes(n)
	tc.Must(t, os.RemoveAll(n.DataDir()))
	if p.name == braid.name {
		bounds.Run(t, tc.Braid(t), "restore", snapshot, "--keep-revision", "--data-dir="+n.DataDir(), "--name="+n.Name, "--initial-cluster="+n.InitialCluster).Succeeds()
	} else {
		tc.Must(t, etcdutl.NewV3(zap.NewNop()).Restore(etcdutl.RestoreConfig{
			SnapshotPath: snapshot, Name: n.Name, OutputDataDir: n.DataDir(), OutputWALDir: filepath.Join(n.DataDir(), "member", "wal"),
			PeerURLs: []string{n.PeerURL()}, InitialCluster: n.InitialCluster, InitialClusterToken: "etcd-cluster",
		}))
	}
	source.StartNodes(n)
	for _, key := range others {
		source.put(key, "")
	}
	if restored := source.get("a").Header.ClusterId; restored != id {
		t.Fatalf("the restore changed the cluster id from %x to %x", id, restored)
	}
	link.switchTo(n)
	return s, want
}

// TestOtherCluster puts another cluster with the same history at the source's address, and then the source again.
func TestOtherCluster(t *testing.T) {
	inLong(t)
	source, other := startSource(t, etcd, 1), startSource(t, etcd, 1)
	source.put("a", "")
	other.put("a", "")
	other.put("/other", "")
	link := startProxy(t, source.Nodes[0])
	s := startStandby(source, 1, "--standby-of="+link.url())
	link.switchTo(other.Nodes[0])
	s.crash(s.Nodes...)
	s.awaitProblem("another cluster")
	s.promoteNow().Fails("another cluster")
	other.put("/serves", "")
	s.checkEqual(source.record())

	link.switchTo(source.Nodes[0])
	s.crash(s.Nodes...)
	s.checkSourceServes()
}
