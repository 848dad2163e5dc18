package node

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/config"
)

// deleteDataDir repeats the deletion, because the node may add a file meanwhile.
func (n *testNode) deleteDataDir() {
	n.eventually("the directory is deleted", func() bool { return os.RemoveAll(n.cfg.DataDir) == nil })
	n.t.Cleanup(func() {
		n.noError(n.conn.Close())
		n.t.Logf("stopping %s: %v", n.cfg.Name, n.n.Stop(within(n.t))) // its last flush has nowhere to go
		n.n = nil
	})
}

func (n *testNode) acknowledgesPut() bool {
	ctx, cancel := context.WithTimeout(n.t.Context(), 4*n.cfg.ElectionTimeout())
	defer cancel()
	return second(n.kv.Put(ctx, &pb.PutRequest{Key: []byte("unacknowledged")})) == nil
}

func TestDeletedDataDirectory(t *testing.T) {
	skipIfShort(t)
	inEachMode(t, func(t *testing.T, mode func(*config.Config)) {
		c := newCluster(t, 3, mode)
		c.tune.requestTimeout = 3 * time.Second
		c.start(c.nodes...)
		c.nodes[0].putApplied("z", "kept")
		first := c.replicaOf("z", false)
		healthy := c.replicaOf("z", true)

		first.deleteDataDir()
		healthy.put("z", "by a majority")
		for _, n := range c.nodes {
			if n != first && n != healthy {
				n.deleteDataDir()
			}
		}
		if healthy.acknowledgesPut() {
			t.Fatal("a write was acknowledged that only one member can keep")
		}
		first.awaitProbe("/readyz", http.StatusServiceUnavailable, "was deleted while in use")
		first.awaitProbe("/livez", http.StatusOK, "")
		c.eventually("the deletion is logged", func() bool { return first.countLogs("data was deleted") == 1 })
	})
}

func TestSnapshotOfDeletedDataDirectory(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 1)
	c.start(c.nodes...)
	n := c.nodes[0]
	n.put("a", "in a table")
	c.noError(n.n.engine.Flush())
	n.put("b", "in the log")
	n.get("a") // the engine can read only the tables that it has open
	n.deleteDataDir()
	if n.acknowledgesPut() {
		t.Fatal("a write was acknowledged into a deleted file")
	}
	stream, err := n.client().Snapshot(within(t))
	c.noError(err)
	file, err := io.ReadAll(stream)
	c.noError(errors.Join(err, stream.Close()))
	if !bytes.Contains(file, []byte("in a table")) || !bytes.Contains(file, []byte("in the log")) || bytes.Contains(file, []byte("unacknowledged")) {
		t.Error("the snapshot does not hold exactly the acknowledged writes")
	}
}

func TestDisplacedFolders(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for name, tt := range map[string]struct {
		folder string
		walDir bool
	}{"wal": {"wal", false}, "link": {"wal", true}, "state": {"state", false}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 1)
			n := c.nodes[0]
			if tt.walDir {
				n.cfg.WALDir = t.TempDir()
			}
			c.start(n)
			whole := n.cfg.DataDir + ".moved"
			c.noError(os.Rename(n.cfg.DataDir, whole))
			n.put("k", "v")
			c.noError(os.Rename(whole, n.cfg.DataDir))

			dir := filepath.Join(n.cfg.DataDir, tt.folder)
			c.noError(os.Rename(dir, dir+".moved"))
			if tt.folder == "wal" && n.acknowledgesPut() {
				t.Fatal("a write was acknowledged that the next start would not find")
			}
			n.awaitProbe("/readyz", http.StatusServiceUnavailable, "was deleted while in use")
			c.noError(os.Rename(dir+".moved", dir))
			c.noError(n.conn.Close())
			t.Logf("stopping: %v", n.n.Stop(within(t))) // its log has halted
			n.n = nil
			c.start(n)
			if got := n.get("k"); got != "v" {
				t.Errorf("got %q after the restart", got)
			}
		})
	}
}
