package node

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/config"
	"braid/mvcc"
	"braid/region/regionpb"
)

// getAtOnce sends one get for each key to the node's router, and checks that each key is its own value's prefix.
func (n *testNode) getAtOnce(ctx context.Context, keys []string) error {
	errs := make([]error, len(keys))
	var wg sync.WaitGroup
	for i, key := range keys {
		wg.Go(func() {
			resp, err := n.n.router.Range(ctx, &pb.RangeRequest{Key: []byte(key)})
			if err == nil && (len(resp.Kvs) != 1 || !strings.HasPrefix(string(resp.Kvs[0].Value), key+"=")) {
				err = fmt.Errorf("get of %s returned %.100v", key, resp)
			}
			errs[i] = err
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// putKeys writes keys in ascending order, with values for getAtOnce.
func (n *testNode) putKeys(prefix string, count, valueBytes int) (keys []string) {
	for i := range count {
		key := fmt.Sprintf("%s%03d", prefix, i)
		n.put(key, key+"="+strings.Repeat("v", valueBytes))
		keys = append(keys, key)
	}
	return keys
}

// TestConcurrentGetsShareIterators guards the cost of gets under load, with Go's own scheduler. It must not be
// parallel, because it takes all processors but one away: gets meet only while none is idle.
func TestConcurrentGetsShareIterators(t *testing.T) {
	c := newCluster(t, 1, splitAt("m"))
	c.start(c.nodes...)
	n := c.nodes[0]
	keys := append(n.putKeys("a", 128, 256), n.putKeys("x", 128, 256)...)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	// Without sharing, every burst opens an iterator for each get. Background work only adds to a burst.
	const bursts, getsPerIterator = 100, 8
	least := int64(len(keys))
	for range bursts {
		before := n.n.engine.Metrics().Iterators
		c.noError(n.getAtOnce(within(t), keys))
		least = min(least, n.n.engine.Metrics().Iterators-before)
	}
	t.Logf("%d iterators for %d gets", least, len(keys))
	if least == 0 || least > int64(len(keys)/getsPerIterator) {
		t.Errorf("want one for at least %d gets", getsPerIterator)
	}
	if n.scrapeValue("braid_shared_read_gets_sum") == 0 {
		t.Error("the metric shows no shared read")
	}
	if waits := n.scrapeValue("braid_order_read_point_duration_seconds_count"); waits < float64(bursts*len(keys)) {
		t.Errorf("%v waits for a read point were recorded for %d gets", waits, bursts*len(keys))
	}
}

// slowGather makes gets meet on any machine, although not in any given burst.
type slowGather struct{}

func (slowGather) Gather(context.Context) { time.Sleep(20 * time.Millisecond) }
func (slowGather) Resume(context.Context) {}

func TestGetsPassARegionWithoutQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"))
	c.tune.getScheduler, c.tune.requestTimeout = slowGather{}, patience
	c.start(c.nodes...)
	n, others := c.nodes[2], c.nodes[:2]
	region := n.regionOf("a").ID
	healthy := n.putKeys("x", 16, 10)
	// The region's only running replica lacks its last writes, and nobody can send them.
	c.noError(n.n.host.Suspend(region))
	c.noError(others[0].n.raft.Campaign(region)) // a sleeping group notices only a leader whose whole store has stopped
	lost := others[0].putKeys("a", 16, 10)
	for _, other := range others {
		c.noError(other.n.host.Suspend(region))
	}
	c.restart(n)

	stuck := make(chan error, 1)
	go func() { stuck <- n.getAtOnce(within(t), lost) }()
	var abandoned sync.WaitGroup
	ctx, abandon := context.WithCancel(t.Context())
	for range 20 { // each burst shares read points with new gets of that region
		abandoned.Go(func() {
			if err := n.getAtOnce(ctx, lost); !errors.Is(err, context.Canceled) {
				t.Errorf("gets of the region without a quorum returned %v", err)
			}
		})
		if err := n.getAtOnce(within(t), healthy); err != nil {
			t.Error(err)
		}
	}
	abandon()
	abandoned.Wait()
	if n.scrapeValue("braid_shared_read_gets_sum") == 0 {
		t.Error("no gets have shared a read")
	}
	c.restart(others...)
	c.noError(<-stuck)
}

func TestRemoteGetsShareCalls(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 4, threeReplicas)
	c.tune.getScheduler = slowGather{}
	c.start(c.nodes...)
	c.eventually("the scheduler is paused", func() bool { return c.nodes[0].n.membership.PauseScheduler(within(t), true) == nil })
	_, outsider := c.nodes[0].holders("a")
	// The large values end responses early.
	keys := append(outsider.putKeys("a", 8, 10), outsider.putKeys("b", 8, 100<<10)...)
	c.eventually("gets share a call", func() bool {
		c.noError(outsider.getAtOnce(within(t), keys))
		return outsider.scrapeValue("braid_shared_read_gets_sum") > 1
	})
}

// A shared read must not make gets wait for one disk read after another.
func TestSharedReadEndsAtASlowDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(cfg *config.Config) { cfg.BlockCacheBytes = 1 << 20 })
	var slow atomic.Bool
	c.tune.stateFS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && slow.Load() {
			time.Sleep(5 * time.Millisecond)
		}
		return nil
	}))
	c.start(c.nodes...)
	n := c.nodes[0]
	req := regionpb.ReadRequest{Region: n.regionOf("a").ID, Span: mvcc.Span{Start: []byte("a"), End: []byte("b")}}
	for _, key := range n.putKeys("a", 8, 10<<10) { // each value has a block of its own
		req.Keys = append(req.Keys, []byte(key))
	}
	read := func(gets bool) int {
		req.Gets = gets
		resp, err := n.n.host.Served(req.Region).Read(within(t), &req)
		c.noError(err)
		if len(resp.KVs) != resp.KeysRead(req.Keys) {
			t.Errorf("%d values for %d keys", len(resp.KVs), resp.KeysRead(req.Keys))
		}
		return len(resp.KVs)
	}
	c.noError(n.n.engine.Flush())
	req.KeysOnly = true
	read(false) // caches the keys, so that only the files of values are slow
	req.KeysOnly = false
	slow.Store(true)
	if got := read(true); got != 1 {
		t.Errorf("gets read %d keys from the disk, want 1", got)
	}
	if got := read(false); got != len(req.Keys) {
		t.Errorf("a transaction read %d keys from the disk, want all", got)
	}
	if got := read(true); got != len(req.Keys) {
		t.Errorf("gets read %d keys from the cache, want all", got)
	}
}
