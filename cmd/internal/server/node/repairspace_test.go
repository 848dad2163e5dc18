package node

import (
	"errors"
	"testing"
)

// The disk has room for a second engine only within its headroom, where the peers' snapshots would be refused.
func TestRepairRespectsHeadroom(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	n := c.nodes[0]
	disk := n.limitDisk(100 << 30)
	c.start(n)
	n.put("k", "v")
	headroom := n.n.space.Data.Sample().Headroom
	for _, available := range []int64{2 * headroom, headroom} {
		c.noError(n.n.repair.Store.MarkDamaged(errors.New("found by a read")))
		c.stop(n)
		disk.foreign.Add(disk.available() - available)
		c.start(n)
		lowSpace := n.logs.FilterMessageSnippet("not enough disk space to copy").Len() > 0
		if got := n.get("k"); got != "v" || lowSpace != (available == headroom) {
			t.Errorf("with %d bytes available: value %q, low space %t", available, got, lowSpace)
		}
	}
}
