package process

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	etcdutl "go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
)

// TestEtcdutlRestore saves a snapshot whose last revision is a deletion, restores it with etcdutl, and starts a
// cluster on the result.
func TestEtcdutlRestore(t *testing.T) {
	check := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	source := node(t, nil)
	start(t, source.Start)
	c := client(t, source.Endpoint())
	ops := []clientv3.Op{clientv3.OpPut("live", "value")}
	for range 50 {
		ops = append(ops, clientv3.OpPut("deleted", ""), clientv3.OpDelete("deleted"))
	}
	for _, op := range ops {
		_, err := c.Do(t.Context(), op)
		check(t, err)
	}
	r, err := c.Snapshot(t.Context())
	check(t, err)
	defer r.Close()
	data, err := io.ReadAll(r)
	check(t, err)
	path := filepath.Join(t.TempDir(), "snapshot.db")
	check(t, os.WriteFile(path, data, 0o600))
	if status, err := etcdutl.NewV3(zap.NewNop()).Status(path); err != nil || status.Revision != 102 || status.TotalKey != 1 {
		t.Errorf("status %+v, %v; want one key at revision 102", status, err)
	}

	etcd, err := etcdbin.Etcd()
	check(t, err)
	for _, tc := range []struct {
		name, bin string
		members   int
		bump      int64
	}{{"etcd", etcd, 1, 0}, {"etcd bumped", etcd, 1, 50}, {"braid bumped", source.Bin, 3, 50}} {
		t.Run(tc.name, func(t *testing.T) {
			cluster, err := proc.NewCluster(tc.bin, t.TempDir(), tc.members)
			check(t, err)
			t.Cleanup(func() { check(t, cluster.Kill()) })
			for _, n := range cluster.Nodes {
				check(t, etcdutl.NewV3(zap.NewNop()).Restore(etcdutl.RestoreConfig{
					SnapshotPath: path, Name: n.Name, OutputDataDir: n.DataDir(), PeerURLs: []string{n.PeerURL()},
					InitialCluster: n.InitialCluster, InitialClusterToken: "restored", RevisionBump: uint64(tc.bump), MarkCompacted: tc.bump > 0,
				}))
				n.InitialCluster = "" // the directory has the members
			}
			start(t, cluster.Start)
			for _, n := range cluster.Nodes {
				c := client(t, n.Endpoint())
				got, err := c.Get(t.Context(), "", clientv3.WithPrefix())
				check(t, err)
				members, err := c.MemberList(t.Context())
				check(t, err)
				if got.Header.Revision != 102+tc.bump || len(got.Kvs) != 1 || len(members.Members) != tc.members {
					t.Errorf("%s has %v at revision %d, and members %v", n.Name, got.Kvs, got.Header.Revision, members.Members)
				}
			}
		})
	}
}
