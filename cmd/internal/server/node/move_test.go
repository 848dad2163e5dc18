package node

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// regionOf returns the region of a key according to this node's directory.
func (n *testNode) regionOf(key string) pdpb.Descriptor {
	d, _ := n.n.oracle.Directory().Find([]byte(key))
	return d
}

// holders returns the running nodes that have a replica of a key's region according to n, and one that has none.
func (n *testNode) holders(key string) (with []*testNode, without *testNode) {
	d := n.regionOf(key)
	for _, x := range n.nodes {
		if x.n == nil {
			continue
		}
		if _, ok := d.PeerOn(x.n.self); ok {
			with = append(with, x)
		} else {
			without = x
		}
	}
	return with, without
}

// moveReplica moves a replica of a key's region through n, and waits until the move has ended.
func (n *testNode) moveReplica(key string, from, to *testNode) {
	n.t.Helper()
	id := n.regionOf(key).ID
	if err := n.n.membership.MoveRegion(within(n.t), uint64(id), from.cfg.MemberID(), to.cfg.MemberID()); err != nil {
		n.t.Fatalf("moving region %d from %s to %s: %v", id, from.cfg.Name, to.cfg.Name, err)
	}
	n.eventually(fmt.Sprintf("region %d has moved from %s to %s", id, from.cfg.Name, to.cfg.Name), func() bool {
		_, moving := n.n.oracle.Directory().Cluster.MoveOf(id)
		d := n.regionOf(key)
		return !moving && d.HasRole(to.n.self, pdpb.Voter)
	})
}

// awaitDiscarded waits until the node holds nothing of a region.
func (n *testNode) awaitDiscarded(d pdpb.Descriptor) {
	n.t.Helper()
	n.eventually(n.cfg.Name+" has discarded the region", func() bool {
		_, hasPosition, err := n.n.engine.Position(uint64(d.ID))
		keys := mustDo[int64](n.t)(n.n.engine.Count(d.Span, mvcc.Latest))
		return err == nil && !hasPosition && keys == 0 && n.n.host.Get(d.ID) == nil && !slices.Contains(n.n.wal.Groups(), d.ID)
	})
}

// stateBytes is the size of the engine's files.
func (n *testNode) stateBytes() (size int64) {
	for _, e := range mustDo[[]os.DirEntry](n.t)(os.ReadDir(filepath.Join(n.cfg.DataDir, datadir.StateDir))) {
		if info, err := e.Info(); err == nil { // else it has just been deleted
			size += info.Size()
		}
	}
	return size
}

// Replicas move among four nodes, with splits and restarts, while a client writes, counts and watches.
func TestMoveReplicas(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 4, threeReplicas)
	c.start(c.nodes...)
	ctx := within(t)
	with, spare := c.nodes[0].holders("a")
	via, restarted := with[0], with[1]
	client := via.client()
	lease := mustDo[*clientv3.LeaseGrantResponse](t)(client.Grant(ctx, 600))
	const bigKeys, bigBytes = 64, 64 << 10
	value := make([]byte, bigBytes)
	for i := range bigKeys {
		rand.Read(value)
		mustDo[*clientv3.PutResponse](t)(client.Put(ctx, fmt.Sprint("big/", i), string(value), clientv3.WithLease(lease.ID)))
		via.put(fmt.Sprint("small/", i), string(value[:512])) // in the same blob file
	}
	via.put("a", "0")
	events := client.Watch(ctx, "a", clientv3.WithRev(via.put("z", "0")), clientv3.WithPrevKV())

	load, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	acked := 0
	wg.Go(func() {
		for load.Err() == nil {
			if ok, _ := countUp(ctx, client, "a", "z"); ok { // a restart may leave the outcome unknown
				acked++
			}
			if resp, err := client.Get(ctx, "big/", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || resp.Count != bigKeys {
				t.Errorf("count during moves: %v, %v", resp, err)
				return
			}
		}
	})
	via.splitNow("m")
	if err := via.n.engine.Flush(); err != nil || via.stateBytes() < bigKeys*bigBytes {
		t.Fatalf("%d bytes before the move (%v)", via.stateBytes(), err)
	}
	via.moveReplica("a", via, spare)
	via.awaitDiscarded(via.regionOf("a"))
	c.eventually("the disk space is back", func() bool { return via.stateBytes() < bigKeys*bigBytes/4 })
	if got := via.n.engine.LiveKeys(); got != bigKeys+1 {
		t.Errorf("the source counts %d keys, want %d", got, bigKeys+1)
	}

	// While a node is down, one region leaves it for the node it left before, and the other splits and loses its child.
	c.stop(restarted)
	via.moveReplica("a", restarted, via)
	via.splitNow("t")
	via.moveReplica("z", restarted, spare)
	c.start(restarted)
	restarted.awaitDiscarded(via.regionOf("a"))
	restarted.awaitDiscarded(via.regionOf("z"))

	// A region leaves a running node and returns at once.
	c.restart(spare)
	via.moveReplica("z", with[2], restarted)
	via.moveReplica("z", via, with[2])
	stop()
	wg.Wait()

	total := mustDo[int](t)(strconv.Atoi(via.get("a")))
	if acked == 0 || total < acked || via.get("z") != via.get("a") {
		t.Fatalf("%d acknowledged increments, a=%d, z=%s", acked, total, via.get("z"))
	}
	for seen := 0; seen < total; {
		resp, ok := <-events
		if !ok || resp.Err() != nil {
			t.Fatalf("the watch ended after %d of %d events: %v", seen, total, resp.Err())
		}
		for _, e := range resp.Events {
			if seen++; string(e.Kv.Value) != strconv.Itoa(seen) || string(e.PrevKv.GetValue()) != strconv.Itoa(seen-1) {
				t.Fatalf("event %d is %v", seen, e)
			}
		}
	}
	mustDo[*clientv3.LeaseRevokeResponse](t)(client.Revoke(ctx, lease.ID))
	c.restart(c.nodes...)
	if via.get("big/7") != "" {
		t.Error("a moved key outlived its lease")
	}
	c.sameEverywhere()
}

// Restored keys are in no log, so a new replica must get them from a snapshot (G4).
func TestMoveAfterRestore(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	source := newCluster(t, 1)
	source.start(source.nodes...)
	source.nodes[0].put("a", "restored")
	file := snapshot(t, source.nodes[0].client())
	c := newCluster(t, 4, threeReplicas)
	for _, n := range c.nodes {
		if _, err := restore.Run(t.Context(), file, n.cfg.DataDir, restore.Options{Logger: zap.NewNop()}); err != nil {
			t.Fatal(err)
		}
	}
	c.start(c.nodes...)
	with, spare := c.nodes[0].holders("a")
	spare.awaitDiscarded(spare.regionOf("a"))
	spare.moveReplica("a", with[0], spare)
	with[0].awaitDiscarded(spare.regionOf("a"))
	c.restart(with[0]) // it has no replica left
	if got := spare.get("a"); got != "restored" || spare.n.engine.LiveKeys() != 1 {
		t.Errorf("the new replica has a=%q and %d keys", got, spare.n.engine.LiveKeys())
	}
	c.sameEverywhere()
}
