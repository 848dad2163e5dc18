package node

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/task"
	"braid/pd/pdpb"
	"braid/region/host"
)

var maxPause = flag.Duration("max-pause", 0, "fail if splits or merges pause writes for longer; for idle machines")

// mergeNow removes the region boundary at a key. A starved machine may need several tries.
func (n *testNode) mergeNow(key string) {
	n.t.Helper()
	boundary := func() (left, right pdpb.RegionID) {
		list := n.n.oracle.Regions()
		if i := slices.IndexFunc(list, func(d pdpb.Descriptor) bool { return string(d.Span.Start) == key }); i > 0 {
			return list[i-1].ID, list[i].ID
		}
		return 0, 0
	}
	n.eventually("a region begins at "+key, func() bool { left, _ := boundary(); return left != 0 })
	n.eventually("the regions at "+key+" merge", func() bool {
		left, right := boundary()
		if _, merging := n.n.table().MergeOf(left); left != 0 && !merging {
			err := n.n.membership.MergeRegions(within(n.t), uint64(left), uint64(right))
			if _, refused := errors.AsType[pdpb.Refusal](err); err != nil && !refused {
				n.t.Fatal(err)
			}
		}
		return left == 0
	})
}

// appender writes ascending keys below a prefix until finish, which checks that nothing was lost.
type appender struct {
	t      *testing.T
	prefix string
	stop   func()
	acked  atomic.Int64
	pause  time.Duration
	events []clientv3.WatchChan
}

func (c *testCluster) startAppender(prefix string, valueBytes int) *appender {
	ctx, cl := within(c.t), c.nodes[0].client()
	a := &appender{t: c.t, prefix: prefix}
	for _, n := range c.nodes {
		a.events = append(a.events, n.client().Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(1)))
	}
	var stopped atomic.Bool
	var wg sync.WaitGroup
	a.stop = func() { stopped.Store(true); wg.Wait() }
	c.t.Cleanup(a.stop)
	wg.Go(func() {
		for value := make([]byte, valueBytes); !stopped.Load(); a.acked.Add(1) {
			rand.Read(value)
			began := time.Now()
			if _, err := cl.Put(ctx, a.key(a.acked.Load()), string(value)); err != nil {
				c.t.Errorf("put: %v", err)
				return
			}
			a.pause = max(a.pause, time.Since(began))
		}
	})
	return a
}

func (a *appender) key(i int64) string { return fmt.Sprintf("%s%08d", a.prefix, i) }

func (a *appender) finish(reader *testNode) {
	t := a.t
	a.stop()
	acked := a.acked.Load()
	if t.Logf("%d writes, longest pause %v", acked, a.pause); *maxPause > 0 && a.pause > *maxPause {
		t.Errorf("writes paused for more than %v", *maxPause)
	}
	kvs := mustDo[*clientv3.GetResponse](t)(reader.client().Get(within(t), a.prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())).Kvs
	if int64(len(kvs)) != acked {
		t.Fatalf("%d keys after %d writes", len(kvs), acked)
	}
	for node, events := range a.events {
		for i := int64(0); i < acked; {
			resp, open := <-events
			if !open || resp.Err() != nil {
				t.Fatalf("the watch on node %d ended after %d events: %v", node, i, resp.Err())
			}
			for _, e := range resp.Events {
				if i == acked || string(e.Kv.Key) != a.key(i) || e.Kv.ModRevision != kvs[i].ModRevision {
					t.Fatalf("event %d on node %d is %s at revision %d", i, node, e.Kv.Key, e.Kv.ModRevision)
				}
				i++
			}
		}
	}
}

// Regions on different stores merge while every node writes, reads and watches.
func TestMergeUnderLoad(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 4, threeReplicas, splitAt("h", "p"), func(c *config.Config) { c.ElectionMs = 2000 })
	c.start(c.nodes...)
	ctx, n := within(t), c.nodes[0]
	cl := n.client()
	lease := mustDo[*clientv3.LeaseGrantResponse](t)(cl.Grant(ctx, 600))
	attach := func(key string) { mustDo[*clientv3.PutResponse](t)(cl.Put(ctx, key, "", clientv3.WithLease(lease.ID))) }
	attach("a/leased")
	rev := n.put("z", "")
	before := n.hash(rev).Hash
	writes := c.startAppender("k/", 16)
	reading, stop := context.WithCancel(ctx)
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stop()
	for _, n := range c.nodes {
		cl := n.client()
		readers.Go(func() {
			for task.Sleep(reading, 5*time.Millisecond) == nil {
				acked := writes.acked.Load()
				_, stale := cl.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithSerializable())
				_, txn := cl.Txn(ctx).Then(clientv3.OpPut("b", ""), clientv3.OpPut("i", ""), clientv3.OpPut("y", "")).Commit()
				hash, hashed := cl.HashKV(ctx, cl.Endpoints()[0], rev)
				resp, err := cl.Get(ctx, "k/", clientv3.WithPrefix(), clientv3.WithCountOnly())
				if err := errors.Join(stale, txn, hashed, err); err != nil || resp.Count < acked || hash.Hash != before {
					t.Errorf("%s after %d writes: %v, hash %v: %v", n.cfg.Name, acked, resp, hash, err)
					return
				}
			}
		})
	}
	n.mergeNow("h")
	attach("i/leased") // the left region's registration must not admit it (M8)
	n.splitNow("h")
	n.mergeNow("p")
	mustDo[*clientv3.LeaseRevokeResponse](t)(cl.Revoke(ctx, lease.ID))
	n.mergeNow("h")
	stop()
	readers.Wait()
	writes.finish(c.nodes[3])

	want := n.all()
	if strings.Contains(want, "leased") {
		t.Error("a key has outlived its lease")
	}
	c.restart(c.nodes...)
	for _, n := range c.nodes {
		if n.all() != want {
			t.Errorf("%s has other keys after a restart", n.cfg.Name)
		}
		c.eventually("only the merged region is left", func() bool { return len(n.n.host.All()) <= 1 && !n.n.host.Busy() })
	}
}

// Clients contend for a lock while regions split and merge inside its prefix (etcd issues 10811 and 11456).
func TestLockAcrossSplitsAndMerges(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, func(c *config.Config) { c.ElectionMs = 1000 })
	// A region lock outlasts the request timeout, so a leaked one fails the requests that wait for it.
	c.start(c.nodes...)
	ctx, n := within(t), c.nodes[0]
	cl := n.client()
	grant := func(ttl int64) int64 { return int64(mustDo[*clientv3.LeaseGrantResponse](t)(cl.Grant(ctx, ttl)).ID) }
	lock := func(via *testNode, lease int64) (string, error) {
		resp, err := v3lockpb.NewLockClient(via.conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("n"), Lease: lease})
		return string(resp.GetKey()), err
	}
	unlock := func(key string) error {
		return second(v3lockpb.NewLockClient(n.conn).Unlock(ctx, &v3lockpb.UnlockRequest{Key: []byte(key)}))
	}

	held := mustDo[string](t)(lock(n, grant(600)))
	short, waiter := grant(2), make(chan error, 1)
	go func() { waiter <- second(lock(c.nodes[1], short)) }()
	n.splitNow("n/4")
	c.eventually("the waiter's lease expires", func() bool {
		return mustDo[*clientv3.LeaseTimeToLiveResponse](t)(cl.TimeToLive(ctx, clientv3.LeaseID(short))).GrantedTTL == 0
	})
	if err := unlock(held); err != nil {
		t.Fatal(err)
	}
	if <-waiter == nil {
		t.Fatal("a waiter got the lock after its lease had expired")
	}

	var holders, turns, lastCreated atomic.Int64
	turn := func(via *testNode, lease int64) error {
		key, err := lock(via, lease)
		if err != nil {
			return err
		}
		alone := holders.Add(1) == 1
		mine, err := cl.Get(ctx, key)
		if err != nil || len(mine.Kvs) == 0 {
			return fmt.Errorf("the holder's key %s is missing: %v", key, err)
		}
		created := mine.Kvs[0].CreateRevision
		fenced, err := cl.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", created)).
			Then(clientv3.OpPut("owner", key), clientv3.OpGet("n/", clientv3.WithFirstCreate()...)).Commit()
		if err != nil {
			return err
		}
		if last := lastCreated.Swap(created); !alone || last >= created || !fenced.Succeeded || string(fenced.Responses[1].GetResponseRange().Kvs[0].Key) != key {
			return fmt.Errorf("%s of revision %d holds the lock after revision %d, alone: %t; %v", key, created, last, alone, fenced)
		}
		holders.Add(-1)
		turns.Add(1)
		return unlock(key)
	}
	var stopped atomic.Bool
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stopped.Store(true)
	contenders := 50
	if testing.Short() {
		contenders = 12 // for the race detector
	}
	for i := range contenders {
		lease := grant(600)
		clients.Go(func() {
			for !stopped.Load() {
				if err := turn(c.nodes[i%3], lease); err != nil {
					t.Error(errors.Join(err, second(cl.Revoke(ctx, clientv3.LeaseID(lease)))))
					return
				}
			}
		})
	}
	// Lock keys end in random lease ids, whose first digit is mostly 1 to 7.
	for _, step := range [][2]string{{"n/2", "n/4"}, {"n/6", "n/2"}, {"n/3", "n/6"}} {
		goal := turns.Load() + 10
		n.splitNow(step[0])
		n.mergeNow(step[1])
		c.eventually("the lock is passed on", func() bool { return turns.Load() >= goal || t.Failed() })
	}
	stopped.Store(true)
	clients.Wait()
	for _, n := range c.nodes {
		c.eventually("no region lock is left", func() bool {
			return !slices.ContainsFunc(n.n.host.All(), func(r *host.Replica) bool {
				stats := r.Stats()
				return stats.Locks+stats.Prepared > 0
			})
		})
	}
}

// Ascending keys are written at full rate while their region splits by size (TiKV issues 1336 and 9785).
func TestSplitWhileHot(t *testing.T) {
	if testing.Short() {
		t.Skip("writes for several seconds")
	}
	t.Parallel()
	const threshold = 2 << 20
	c := newCluster(t, 1, func(c *config.Config) { c.RegionSplitBytes = threshold })
	c.tune.scheduler.Interval = 100 * time.Millisecond
	c.start(c.nodes...)
	n := c.nodes[0]
	largest := func() (size uint64) {
		// Sizes count flushed data, and this threshold is far below the size of a memtable.
		if err := errors.Join(task.Sleep(t.Context(), 100*time.Millisecond), n.n.engine.Flush()); err != nil {
			t.Fatal(err)
		}
		for _, r := range n.n.host.All() {
			size = max(size, mustDo[uint64](t)(n.n.engine.SpanBytes(r.Descriptor().Span)))
		}
		return size
	}
	writes, peak := c.startAppender("k/", 2048), uint64(0)
	c.eventually("the hot region has split three times", func() bool {
		peak = max(peak, largest())
		return len(n.n.oracle.Regions()) > 3 || t.Failed()
	})
	writes.finish(n)
	// What is written between two size checks depends on the machine, so the peak has no fixed bound.
	t.Logf("the largest region reached %.1f times the threshold", float64(peak)/threshold)
	c.eventually("no region exceeds twice the threshold", func() bool { return largest() <= 2*threshold })
}
