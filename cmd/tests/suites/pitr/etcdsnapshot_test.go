package pitr

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	etcdutl "go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

type etcdSnapshot struct {
	File           string
	Revision, Keys int64
	ExceedsQuota   bool
	Warnings       []string
}

func (r *repository) etcdSnapshot(args ...string) etcdSnapshot {
	r.t.Helper()
	file := filepath.Join(r.t.TempDir(), "etcd.db")
	// A killed run has left its folder.
	tc.Must(r.t, os.MkdirAll(file+".braid-partial/db-1", 0o700))
	tc.Must(r.t, os.WriteFile(file+".braid-partial/snapshot", nil, 0o600))
	s := tc.Parse[etcdSnapshot](r.t, r.run("restore", append(args, "--etcd-snapshot", file, "-o", "json")...))
	if left := tc.Value(os.ReadDir(filepath.Dir(file)))(r.t); len(left) != 1 {
		r.t.Errorf("the restore left %v", left)
	}
	return s
}

// startEtcd restores a file with etcdutl, which verifies its checksum.
func (s etcdSnapshot) startEtcd(t *testing.T) *cluster {
	c := newCluster(t, tc.Etcd(t), 1)
	n := c.Nodes[0]
	tc.Must(t, etcdutl.NewV3(zap.NewNop()).Restore(etcdutl.RestoreConfig{
		SnapshotPath: s.File, Name: n.Name, OutputDataDir: n.DataDir(), PeerURLs: []string{n.PeerURL()}, InitialCluster: n.InitialCluster, InitialClusterToken: "back",
	}))
	return c.start()
}

// startOlderEtcd is startEtcd with the programs of an earlier line.
func (s etcdSnapshot) startOlderEtcd(t *testing.T, version string) *cluster {
	c := newCluster(t, tc.Value(etcdbin.OlderEtcd(version))(t), 1)
	n := c.Nodes[0]
	bounds.Run(t, tc.Value(etcdbin.OlderEtcdutl(version))(t), "snapshot", "restore", s.File, "--name", n.Name, "--data-dir", n.DataDir(),
		"--initial-advertise-peer-urls", n.PeerURL(), "--initial-cluster", n.InitialCluster).Succeeds()
	return c.start()
}

func TestRestoreToOlderEtcd(t *testing.T) {
	tc.SkipIfShort(t) // it builds four programs
	ctx, source, r := t.Context(), newBraid(t, 1).start(), newRepository(t)
	lease := tc.Value(source.client.Grant(ctx, 1000))(t).ID
	source.put("a", "1", clientv3.WithLease(lease))
	source.put("gone", "")
	source.EnableAuth(randomhistory.RootPassword)
	source.client = source.Dial(source.Nodes...)
	rev := tc.Value(source.client.Delete(ctx, "gone"))(t).Header.Revision
	r.run("backup", "--endpoints="+source.Nodes[0].Endpoint(), "--user=root:"+randomhistory.RootPassword)
	// Without its deletion, a stand-in marks the revision.
	for _, s := range []etcdSnapshot{r.etcdSnapshot(), r.etcdSnapshot("--include-prefix=a")} {
		for _, version := range etcdbin.OlderVersions {
			etcd := s.startOlderEtcd(t, version)
			if l := tc.Value(etcd.client.TimeToLive(ctx, lease, clientv3.WithAttachedKeys()))(t); l.GrantedTTL != 1000 || len(l.Keys) != 1 {
				t.Errorf("%s: the lease is %+v", version, l)
			}
			if !tc.Value(etcd.client.AuthStatus(ctx))(t).Enabled || etcd.put("new", "") != rev+1 {
				t.Errorf("%s: etcd lacks authentication, or does not continue at revision %d", version, rev+1)
			}
			etcd.stop()
			etcd.start().expect("a=1 new=")
			etcd.wipe()
		}
	}
}

func (c *cluster) keysAndEvents(rev int64) string {
	text := fmt.Sprint(tc.Value(c.client.Get(c.T.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(rev)))(c.T).Kvs)
	for _, e := range (<-c.client.Watch(bounds.Context(c.T), "", clientv3.WithPrefix(), clientv3.WithRev(rev))).Events {
		if e.Kv.ModRevision == rev {
			text += fmt.Sprintf(" %v %s", e.Type, e.Kv.Key)
		}
	}
	return text
}

func TestRestoreToEtcd(t *testing.T) {
	ctx := t.Context()
	source, continuous, oneOff := newBraid(t, 1, "--region-split-keys=/events/,/pods/").start(), newRepository(t), newRepository(t)
	lease := tc.Value(source.client.Grant(ctx, 1000))(t).ID
	source.put("/events/1", "e", clientv3.WithLease(lease))
	for _, key := range []string{"/config", "/events/gone", "/pods/gone", "/pods/1", "/pods/1"} {
		source.put(key, "v")
	}
	source.EnableAuth(randomhistory.RootPassword)
	source.client = source.Dial(source.Nodes...)
	b := continuous.backup(source).await(source.put("/pods/2", "old"))
	source.put("/pods/2", "new")
	rev := tc.Value(source.client.Txn(ctx).Then(clientv3.OpDelete("/events/gone"), clientv3.OpDelete("/pods/gone"), clientv3.OpPut("/pods/3", "v")).Commit())(t).Header.Revision
	oneOff.run("backup", "--endpoints="+source.Nodes[0].Endpoint(), "--user=root:"+randomhistory.RootPassword)
	b.await(source.put("/pods/later", "v")).stop()
	want := source.keysAndEvents(rev)

	for name, from := range map[string]struct {
		*repository
		target   []string
		warnings int
	}{"backup": {oneOff, nil, 0}, "repository": {continuous, []string{toRevision(rev)}, 1}} {
		s := from.etcdSnapshot(from.target...)
		if s.Revision != rev || s.Keys != 5 || s.ExceedsQuota || len(s.Warnings) != from.warnings {
			t.Errorf("%s: %+v, want revision %d", name, s, rev)
		}
		etcd := s.startEtcd(t)
		if got := etcd.keysAndEvents(rev); got != want {
			t.Errorf("%s: etcd has %s, want %s", name, got, want)
		}
		if l := tc.Value(etcd.client.TimeToLive(ctx, lease, clientv3.WithAttachedKeys()))(t); l.GrantedTTL != 1000 || len(l.Keys) != 1 {
			t.Errorf("%s: the lease is %+v", name, l)
		}
		if !tc.Value(etcd.client.AuthStatus(ctx))(t).Enabled || etcd.put("new", "") != rev+1 {
			t.Errorf("%s: etcd lacks authentication, or does not continue at revision %d", name, rev+1)
		}
		etcd.wipe()
		from.refuses("exists", "restore", append(from.target, "--etcd-snapshot", s.File)...)

		rest := from.etcdSnapshot(append(from.target, "--exclude-prefix=/events/", "--exclude-prefix=/pods/3")...)
		events := from.etcdSnapshot(append(from.target, "--include-prefix=/events/", "--include-prefix=/typo/", "--etcd-quota=1KiB")...)
		if warnings := strings.Join(events.Warnings, "\n"); rest.Keys != 3 || events.Keys != 1 || !events.ExceedsQuota ||
			!strings.Contains(warnings, `"/typo/" matches no key`) || !strings.Contains(warnings, "exceed etcd's quota") {
			t.Errorf("%s: the parts are %+v and %+v", name, rest, events)
		}
		etcd = events.startEtcd(t)
		if got := etcd.keysAndEvents(rev); !strings.HasSuffix(got, "] DELETE /events/gone") || strings.Contains(got, "/pods/") || etcd.revision() != rev {
			t.Errorf("%s: the events are %s", name, got)
		}
		etcd.wipe()
	}

	// A failure leaves nothing.
	tc.Must(t, os.Truncate(filepath.Join(oneOff.location, "leases.zst"), 1))
	dir := t.TempDir()
	oneOff.refuses("leases.zst", "restore", "--etcd-snapshot", filepath.Join(dir, "etcd.db"))
	if left := tc.Value(os.ReadDir(dir))(t); len(left) > 0 {
		t.Errorf("a failed restore left %v", left)
	}
}
