package node

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// Hashing the region would take the slow member a minute.
func TestMoveDoesNotWaitForSlowReplicaThatLeaves(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := startWithSpare(t, checkRarely)
	leader, leaves, spare := c.nodes[0], c.nodes[1], c.nodes[3]
	for i := range 200 {
		leader.put(fmt.Sprint("z", i), blobValue(byte(i)))
	}
	leader.putApplied("z", "last")
	c.awaitAgreement(leader, "z")
	c.stop(leaves)
	var slow atomic.Bool
	defer slow.Store(false)
	leaves.testCluster = &testCluster{t: t, tune: c.tune, nodes: c.nodes}
	leaves.tune.stateFS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if slow.Load() && op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".blob") {
			time.Sleep(300 * time.Millisecond)
		}
		return nil
	}))
	c.start(leaves)
	c.eventually("the member is up", func() bool { return leader.n.peers.Alive(leaves.n.self) })
	slow.Store(true)

	began := time.Now()
	leader.moveReplica("z", leaves, spare)
	named := false
	for _, n := range c.nodes {
		for _, e := range n.logs.FilterMessageSnippet("far slower than the others").All() {
			named = named || e.ContextMap()["members"] == leaves.cfg.Name
		}
	}
	if !named || !leaves.n.repair.Ledger.Compared(leader.regionOf("z").Span).Before(began) {
		t.Errorf("the move took %v; the slow member is named: %t", time.Since(began), named)
	}
}
