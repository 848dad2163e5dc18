package node

import (
	"strings"
	"testing"

	"braid/cmd/internal/base/disk/diskspace"
)

// Beyond the headroom of 1 GiB and the snapshot's own reserve, the disk has 6 MiB.
func TestSnapshotIsRefusedByItsLiveSize(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("b"))
	c.tune.diskUsage = func(string) (diskspace.Usage, error) {
		return diskspace.Usage{Capacity: 100 << 30, Available: 1<<30 + 262<<20}, nil
	}
	n, value := c.nodes[0], strings.Repeat("v", 1<<20)
	c.start(n)
	for range 8 { // history takes no room in a snapshot
		n.put("a", value)
	}
	snapshot(t, n.client())
	for _, key := range []string{"b", "c", "d"} {
		n.put(key, value)
	}
	if got := snapshotFailure(t, n.client()); !strings.Contains(got, "needs at least 8 MiB and may use 6 MiB") || !strings.Contains(got, "braid backup") {
		t.Errorf("a snapshot of 4 MiB: %s", got)
	}
}
