package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/pd/pdpb"
)

// writeFirstIdentity reduces a stopped node's identity to what release 0.1 writes, and returns the file's content.
func (n *testNode) writeFirstIdentity() []byte {
	id := n.storedIdentity()
	data := fmt.Appendf(nil, `{"format": 1, "clusterID": %d, "storeID": %d, "name": %q, "mode": %q, "starts": %d}`,
		id.ClusterID, uint64(id.StoreID), id.Name, id.Mode, id.Starts)
	n.noError(os.WriteFile(filepath.Join(n.cfg.DataDir, datadir.IdentityFile), data, 0o600))
	return data
}

func TestNewClusterIgnoresHold(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, holdVersion)
	c.start(c.nodes...)
	if n := c.nodes[0]; n.n.table().Level != pdpb.LevelMin || n.storedIdentity().Format != pdpb.LevelMin {
		t.Errorf("the cluster serves at level %d, with format %d", n.n.table().Level, n.storedIdentity().Format)
	}
}

// The flags are rewritten as kubeadm does, so the members must come from the data.
func TestOldDirectoryWaitsForQuorum(t *testing.T) {
	skipIfShort(t)
	inEachMode(t, func(t *testing.T, mode func(*config.Config)) {
		c := newCluster(t, 3, mode)
		c.start(c.nodes...)
		first, late := c.nodes[0], c.nodes[2]
		first.put("a", "1")
		for _, n := range c.nodes {
			n.get("a") // it has applied all registrations
		}
		c.noError(first.n.engine.Flush())
		c.stop(c.nodes...)
		before := first.writeFirstIdentity()
		for _, n := range c.nodes {
			n.writeFirstIdentity()
			n.listOnlyItself()
		}

		first.cfg.HoldClusterVersion = true
		first.refusesToStart("--hold-cluster-version")
		first.cfg.HoldClusterVersion = false
		ctx, cancel := context.WithCancel(within(t))
		defer cancel()
		alone := make(chan error, 1)
		go func() { alone <- first.tryStart(ctx) }()
		c.eventually("the node says that it waits", func() bool {
			return first.logs.FilterMessageSnippet("to start with this release").Len() > 0
		})
		cancel()
		if err := <-alone; !errors.Is(err, context.Canceled) {
			t.Fatalf("a node without a quorum: %v", err)
		}
		after, err := os.ReadFile(filepath.Join(first.cfg.DataDir, datadir.IdentityFile))
		if err != nil || !bytes.Equal(before, after) {
			t.Fatalf("the identity changed to %s: %v", after, err)
		}

		c.start(c.nodes[:2]...)
		first.put("b", "2")
		c.start(late)
		for _, n := range c.nodes {
			if id := n.storedIdentity(); id.Format != pdpb.LevelMin || len(n.n.table().Members) != 3 || n.get("a")+n.get("b") != "12" {
				t.Errorf("%s: identity %+v, a is %q", n.cfg.Name, id, n.get("a"))
			}
		}
	})
}
