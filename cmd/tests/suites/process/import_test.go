package process

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	etcdutl "go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"

	tc "braid/cmd/tests/testcluster"
)

// TestEtcdutlRestore saves a snapshot whose last revision is a deletion, restores it with etcdutl, and starts a
// cluster on the result.
func TestEtcdutlRestore(t *testing.T) {
	source := node(t, nil)
	start(t, source.Start)
	c := client(t, source.Endpoint())
	ops := []clientv3.Op{clientv3.OpPut("live", "value")}
	for range 50 {
		ops = append(ops, clientv3.OpPut("deleted", ""), clientv3.OpDelete("deleted"))
	}
	for _, op := range ops {
		_, err := c.Do(t.Context(), op)
		tc.Must(t, err)
	}
	r, err := c.Snapshot(t.Context())
	tc.Must(t, err)
	defer r.Close()
	data, err := io.ReadAll(r)
	tc.Must(t, err)
	path := filepath.Join(t.TempDir(), "snapshot.db")
	tc.Must(t, os.WriteFile(path, data, 0o600))
	if status, err := etcdutl.NewV3(zap.NewNop()).Status(path); err != nil || status.Revision != 102 || status.TotalKey != 1 {
		t.Errorf("status %+v, %v; want one key at revision 102", status, err)
	}

	etcd := tc.Etcd(t)
	for _, tt := range []struct {
		name, bin string
		members   int
		bump      int64
	}{{"etcd", etcd, 1, 0}, {"etcd bumped", etcd, 1, 50}, {"braid", source.Bin, 1, 0}, {"braid bumped", source.Bin, 3, 50}} {
		t.Run(tt.name, func(t *testing.T) {
			cluster := tc.New(t, bounds, tt.bin, tt.members)
			for _, n := range cluster.Nodes {
				tc.Must(t, etcdutl.NewV3(zap.NewNop()).Restore(etcdutl.RestoreConfig{
					SnapshotPath: path, Name: n.Name, OutputDataDir: n.DataDir(), PeerURLs: []string{n.PeerURL()},
					InitialCluster: n.InitialCluster, InitialClusterToken: "restored", RevisionBump: uint64(tt.bump), MarkCompacted: tt.bump > 0,
				}))
				n.InitialCluster = "" // the directory has the members
			}
			start(t, cluster.Start)
			for _, n := range cluster.Nodes {
				c := client(t, n.Endpoint())
				got, err := c.Get(t.Context(), "", clientv3.WithPrefix())
				tc.Must(t, err)
				members, err := c.MemberList(t.Context())
				tc.Must(t, err)
				raised := tt.bin != etcd // at its first start
				if got.Header.Revision < 102+tt.bump || (got.Header.Revision > 102+tt.bump) != raised || len(got.Kvs) != 1 || len(members.Members) != tt.members {
					t.Errorf("%s has %v at revision %d, and members %v", n.Name, got.Kvs, got.Header.Revision, members.Members)
				}
			}
		})
	}
}
