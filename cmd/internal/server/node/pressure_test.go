package node

import (
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/config"
	"braid/pd/pdpb/statspb"
)

func (n *testNode) putRandom(t *testing.T, key string, size int) {
	t.Helper()
	value := make([]byte, size)
	rand.Read(value)
	_, err := n.kv.Put(within(t), &pb.PutRequest{Key: []byte(key), Value: value})
	if err != nil {
		t.Fatal(err)
	}
}

func TestStoreReportsItsUtilization(t *testing.T) {
	c := newCluster(t, 1, splitAt("m"))
	c.tune.scheduler.Interval = time.Hour // its polls would take the figures
	c.start(c.nodes...)
	n := c.nodes[0]
	report := func() *statspb.StoreStats {
		stats, err := n.n.store.Load.Stats(t.Context(), &statspb.StatsRequest{})
		c.noError(err)
		return stats
	}
	n.put("a", "the first write waits for the start")
	report()
	for range 20 {
		n.putRandom(t, "a", 1<<10)
	}
	if stats := report(); stats.DiskBusy != 0 || stats.LinkBusy != 0 {
		t.Errorf("one client with small values makes a backlog: %v", stats)
	}
	region, _ := n.n.oracle.Directory().Find([]byte("z"))
	c.eventually("large values keep the disk and their region's worker busy", func() bool {
		n.putRandom(t, "z", 256<<10)
		stats := report()
		return stats.DiskBusy > 0 && stats.WorkerBusy > 0 && stats.BusiestRegion == uint64(region.ID)
	})
}

// The WAL and the workers are idle then: its syncs are small, and apply waits on other goroutines.
func TestEngineThatHoldsWritesBackIsABusyDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.tune.scheduler.Interval, c.tune.memTableBytes = time.Hour, 256<<10
	var flushes stallGate
	c.tune.stateFS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		return flushes.pass(op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".sst"))
	}))
	c.start(c.nodes...)
	n := c.nodes[0]
	diskBusy := func() float32 {
		stats, err := n.n.store.Load.Stats(t.Context(), &statspb.StatsRequest{})
		c.noError(err)
		return stats.DiskBusy
	}
	n.put("a", "the first write waits for the start")
	diskBusy()
	flushes.Lock()
	resume := sync.OnceFunc(flushes.Unlock)
	defer resume()
	c.eventually("the memtables are full", func() bool {
		n.putRandom(t, "a", 16<<10)
		return n.n.engine.Stalled()
	})
	if busy := diskBusy(); busy != 1 {
		t.Errorf("while the engine holds writes back, the disk is %v busy", busy)
	}
	resume()
	c.eventually("the disk is idle after the flushes", func() bool { return diskBusy() == 0 })
}

func TestOvergrownRegionSplitsDuringItsMove(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const values, valueBytes = 48, 256 << 10 // twelve seconds of copying, and three times the limit
	c := newCluster(t, 4, threeReplicas, func(c *config.Config) { c.RegionSplitBytes, c.RegionSnapshotRate = 4<<20, 1<<20 })
	c.tune.scheduler.Interval = 150 * time.Millisecond
	c.start(c.nodes...)
	admin := c.nodes[0].n
	c.noError(admin.membership.PauseScheduler(within(t), true))
	for i := range values {
		c.nodes[0].putRandom(t, fmt.Sprintf("k%02d", i), valueBytes)
	}
	for _, n := range c.nodes {
		c.noError(n.n.engine.Flush())
	}
	c.moveLeaderReplica("k00", func() {
		c.eventually("the copy has begun", func() bool { return len(admin.oracle.Regions()[0].Peers) == 4 })
		c.noError(admin.membership.PauseScheduler(within(t), false))
		c.eventually("the region is split", func() bool { return len(admin.oracle.Regions()) > 1 })
		if len(admin.oracle.Directory().Cluster.Moves) == 0 {
			t.Error("the split has waited for the move")
		}
	})
	c.sameEverywhere()
}
