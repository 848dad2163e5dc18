package node

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin"
)

// splitNow splits the region that holds a key, and waits until this node knows.
func (n *testNode) splitNow(key string) {
	n.t.Helper()
	if parent, _, err := n.splitRegion(within(n.t), []byte(key)); err != nil {
		n.t.Fatalf("splitting region %d at %s: %v", parent, key, err)
	}
	n.eventually("the directory shows the split", func() bool { return string(n.regionOf(key).Span.Start) == key })
}

// TestSplit: regions are split while clients count in keys, move between two of them in transactions, watch and
// hold leases. Nobody sees anything of it, and nothing is lost when nodes restart.
func TestSplit(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.start(c.nodes...)
	keys := []string{"b", "d", "f", "h", "j", "l", "n"}
	ctx := within(t)
	w := c.nodes[1].client()
	lease, err := w.Grant(ctx, 300)
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range keys {
		if _, err := w.Put(ctx, k, "0"); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Put(ctx, k+"/leased", "", clientv3.WithLease(lease.ID)); err != nil {
			t.Fatal(err)
		}
	}
	stop := make(chan struct{})
	var wg, writers sync.WaitGroup
	var committed atomic.Int64
	for i, n := range c.nodes {
		cl := n.client()
		writers.Go(func() {
			rnd := rand.New(rand.NewPCG(1, uint64(i)))
			for {
				select {
				case <-stop:
					return
				default:
				}
				a, b := keys[rnd.IntN(len(keys))], keys[rnd.IntN(len(keys))]
				ok, err := countUp(ctx, cl, a, b)
				if err != nil {
					t.Errorf("%s: %v", n.cfg.Name, err)
					return
				}
				if ok {
					committed.Add(1)
				}
			}
		})
	}
	watch := func(n *testNode, key string, opts ...clientv3.OpOption) *map[string]int {
		last := map[string]int{} // of each key, which count up by one
		ch := n.client().Watch(ctx, key, append(opts, clientv3.WithRev(2))...)
		wg.Go(func() {
			rev := int64(0)
			for r := range ch {
				if err := r.Err(); err != nil {
					t.Errorf("watch of %s: %v", key, err)
					return
				}
				for _, e := range r.Events {
					if len(e.Kv.Key) > 1 {
						if string(e.Kv.Key) == "z/end" {
							return
						}
						continue
					}
					v, err := strconv.Atoi(string(e.Kv.Value))
					if was, ok := last[string(e.Kv.Key)]; err != nil || e.Kv.ModRevision < rev || ok && v != was+1 {
						t.Errorf("watch of %s: %s=%s at %d after %d at %d", key, e.Kv.Key, e.Kv.Value, e.Kv.ModRevision, was, rev)
						return
					}
					last[string(e.Kv.Key)], rev = v, e.Kv.ModRevision
				}
			}
		})
		return &last
	}
	seen := []*map[string]int{watch(c.nodes[0], "", clientv3.WithPrefix()), watch(c.nodes[2], "c", clientv3.WithFromKey())}
	progress := func() {
		goal := committed.Load() + 10
		c.eventually("transactions commit", func() bool { return committed.Load() >= goal || t.Failed() })
	}
	progress()
	for i, at := range []string{"g", "c", "k", "e", "i", "m"} {
		c.nodes[i%3].splitNow(at)
		progress()
	}
	close(stop)
	writers.Wait()
	if _, err := w.Put(ctx, "z/end", ""); err != nil {
		t.Fatal(err)
	}
	wg.Wait()
	total := 0
	resp, err := w.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]int{}
	for _, kv := range resp.Kvs {
		if len(kv.Key) == 1 {
			v, _ := strconv.Atoi(string(kv.Value))
			want[string(kv.Key)] = v
			total += v
		}
	}
	if n := 2 * int(committed.Load()); total != n || n == 0 {
		t.Errorf("the keys count %d, clients %d", total, n)
	}
	if !maps.Equal(*seen[0], want) {
		t.Errorf("watched %v, there is %v", *seen[0], want)
	}
	delete(want, "b")
	if !maps.Equal(*seen[1], want) {
		t.Errorf("watched %v from c on, there is %v", *seen[1], want)
	}
	t.Logf("%d transactions", total/2)
	c.eventually("the first node knows seven regions", func() bool { return len(c.nodes[0].n.oracle.Regions()) == 7 })
	c.sameEverywhere()
	c.restart(c.nodes...)
	c.sameEverywhere()
	if _, err := c.nodes[2].client().Revoke(ctx, lease.ID); err != nil {
		t.Fatal(err)
	}
	if resp, err := c.nodes[0].client().Get(ctx, "", clientv3.WithPrefix()); err != nil || len(resp.Kvs) != len(keys)+2 {
		t.Errorf("after the lease's end there are %d keys, %v", len(resp.Kvs), err)
	}
}

// TestSplitOneAfterAnother asks for splits as fast as they are answered, while new regions have no leader yet and nodes
// have not heard of them, or have no replica; then while there is no quorum.
func TestSplitOneAfterAnother(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 4, threeReplicas)
	c.start(c.nodes...)
	made := map[string]uint64{}
	for i, key := range []string{"g", "n", "t", "c", "p", "w"} {
		of, id, err := c.nodes[i%4].splitRegion(within(t), []byte(key))
		if err != nil || of == 0 {
			t.Fatalf("splitting at %s: %d %d %v", key, of, id, err)
		}
		made[key] = id
		for _, n := range c.nodes {
			if of, again, err := n.splitRegion(within(t), []byte(key)); err != nil || of != 0 || again != id {
				t.Fatalf("splitting at %s again, on %s: %d %d %v, want 0 %d", key, n.cfg.Name, of, again, err, id)
			}
		}
	}
	for _, d := range c.nodes[0].n.oracle.Regions() {
		if id := made[string(d.Span.Start)]; len(d.Span.Start) > 0 && id != uint64(d.ID) {
			t.Errorf("region %d begins at %s, not %d", d.ID, d.Span.Start, id)
		}
	}

	c.stop(c.nodes[1:]...)
	ctx := announcedDeadline{within(t), time.Now().Add(time.Second)}
	_, _, err := c.nodes[0].splitRegion(ctx, []byte("e"))
	if !strings.HasSuffix(status.Convert(err).Message(), admin.ErrUnavailable.Error()) || ctx.Err() != nil {
		t.Errorf("without a quorum: %v, and the caller's time: %v", err, ctx.Err())
	}
	split := make(chan error, 1)
	go func() {
		_, _, err := c.nodes[0].splitRegion(within(t), []byte("e"))
		split <- err
	}()
	c.start(c.nodes[1:]...)
	if err := <-split; err != nil {
		t.Errorf("while the quorum came back: %v", err)
	}
}

// announcedDeadline reports a deadline that never fires. A derived context starts a timer only for an earlier
// deadline, so a callee that returns has chosen to give up before its caller.
type announcedDeadline struct {
	context.Context
	at time.Time
}

func (c announcedDeadline) Deadline() (time.Time, bool) { return c.at, true }

// countUp adds one to each of two keys, or two to one; false when somebody was faster.
func countUp(ctx context.Context, c *clientv3.Client, a, b string) (bool, error) {
	get, err := c.Txn(ctx).Then(clientv3.OpGet(a), clientv3.OpGet(b)).Commit()
	if err != nil {
		return false, err
	}
	var ifs []clientv3.Cmp
	var puts []clientv3.Op
	for i, k := range []string{a, b} {
		kv := get.Responses[i].GetResponseRange().Kvs[0]
		v, err := strconv.Atoi(string(kv.Value))
		if err != nil {
			return false, err
		}
		ifs = append(ifs, clientv3.Compare(clientv3.ModRevision(k), "=", kv.ModRevision))
		puts = append(puts, clientv3.OpPut(k, strconv.Itoa(v+1)))
	}
	if a == b {
		return false, nil
	}
	resp, err := c.Txn(ctx).If(ifs...).Then(puts...).Commit()
	if err != nil {
		return false, err
	}
	return resp.Succeeded, nil
}

// sameEverywhere compares what the nodes have.
func (c *testCluster) sameEverywhere() {
	c.t.Helper()
	rev := c.nodes[0].put("z/last", fmt.Sprint(time.Now()))
	all := c.nodes[0].all()
	hash := c.nodes[0].hash(rev)
	for _, n := range c.nodes[1:] {
		if got := n.all(); got != all {
			c.t.Errorf("%s has\n%s\nothers\n%s", n.cfg.Name, got, all)
		}
		if got := n.hash(rev); got.Hash != hash.Hash {
			c.t.Errorf("%s hashes to %x, others to %x", n.cfg.Name, got.Hash, hash.Hash)
		}
	}
}

// TestSplitWhileDown: a node that was down while regions were split gets them from the log, or, when that has been
// cut meanwhile, in snapshots.
func TestSplitWhileDown(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.start(c.nodes...)
	down, up := c.nodes[0], c.nodes[1]
	for i := range 50 {
		up.put(fmt.Sprintf("%c%d", 'a'+i%26, i), "before")
	}
	for _, snapshots := range []bool{false, true} {
		c.stop(down)
		at := "m"
		if snapshots {
			at = "f"
		}
		up.splitNow(at)
		up.splitNow(at + "5")
		up.put(at+"1", "left")
		up.put(at+"7", "right")
		if snapshots {
			c.cutLogs(up)
		}
		c.start(down)
		w := down.client().Watch(within(t), at, clientv3.WithRange(at+"9"), clientv3.WithRev(2))
		c.sameEverywhere()
		for left := 2; left > 0; {
			for _, e := range (<-w).Events {
				if v := string(e.Kv.Value); v == "left" || v == "right" {
					left--
				}
			}
		}
		c.eventually("all regions have a local replica", func() bool { return len(down.n.host.All()) == len(up.n.host.All()) })
		if n := down.n.raft.Stats().SnapshotsInstalled; snapshots && n == 0 {
			t.Error("no snapshot was needed")
		}
	}
}

// TestFirstStartAfterSplit starts a node for the first time when a region has lost keys already, twice.
func TestFirstStartAfterSplit(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.start(c.nodes[:2]...)
	up, late := c.nodes[1], c.nodes[2]
	up.put("b", "before")
	up.put("n", "before")
	up.splitNow("m")
	up.put("b", "left")
	up.put("n", "right")
	c.start(late)
	c.sameEverywhere()
	c.restart(late)
	up.put("b", "later")
	c.sameEverywhere()
}

// cutLogs writes until the running nodes have truncated what the first region's log holds now, so that a node that
// is down needs a snapshot.
func (c *testCluster) cutLogs(up *testNode) {
	c.t.Helper()
	id := up.regionOf("a").ID
	last := up.n.wal.Group(id).LastIndex()
	c.eventually("the logs are truncated", func() bool {
		for i := range 100 {
			up.put(fmt.Sprintf("%c%d", "an"[i%2], i), fmt.Sprint(i))
		}
		truncated := true
		for _, n := range c.nodes {
			if n.n == nil {
				continue
			}
			if err := n.n.host.Flush(); err != nil {
				c.t.Fatal(err)
			}
			truncated = truncated && n.n.wal.Group(id).FirstIndex() > last+1
		}
		return truncated
	})
}

// TestSnapshotBeforeSplit: a node learns of a new region when pd has ordered that it is split again, and its leader does
// not know that yet, so that a snapshot of it has keys which have another replica here (D4). Watches hear of all.
func TestSnapshotBeforeSplit(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.start(c.nodes...)
	down, up := c.nodes[0], c.nodes[1]
	up.put("b", "before")
	c.stop(down)
	up.splitNow("m")
	c.cutLogs(up)
	d, _ := up.n.oracle.Directory().Find([]byte("m"))
	var lead *testNode
	c.eventually("a leader", func() bool {
		for _, n := range c.nodes[1:] {
			if h := n.n.host.Get(d.ID); h != nil && h.Leading() {
				lead = n
			}
		}
		return lead != nil
	})
	h := lead.n.host.Get(d.ID)
	lead.n.oracle.Client.Unregister(d.ID) // its stream stands still for a while
	split := make(chan error, 1)
	go func() {
		_, _, err := lead.n.store.Split(within(t), []byte("t"))
		split <- err
	}()
	c.eventually("the split to be ordered", func() bool { return len(up.n.oracle.Regions()) == 3 })
	c.start(down)
	c.eventually("a replica without state", func() bool { return down.n.host.Get(d.ID) != nil })
	time.Sleep(300 * time.Millisecond) // for a snapshot that must not be taken
	lead.n.oracle.Client.Register(d.ID, h)
	if err := <-split; err != nil {
		t.Fatal(err)
	}
	ctx := within(t)
	w := down.client().Watch(ctx, "a", clientv3.WithFromKey(), clientv3.WithCreatedNotify())
	if r := <-w; !r.Created || r.Err() != nil {
		t.Fatalf("a watch of everything: %v, %v", r, r.Err())
	}
	for _, k := range []string{"b", "n", "u"} {
		up.put(k, "watched")
		if r := <-w; len(r.Events) != 1 || string(r.Events[0].Kv.Key) != k {
			t.Errorf("the watch hears %v, %v; want %s", r.Events, r.Err(), k)
		}
	}
	c.sameEverywhere()
}

// TestSerializableWithoutState reads at a node whose replica of a new region waits for its state: another one answers.
func TestSerializableWithoutState(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.tune.localWait = time.Millisecond // as if the state took longer than the default to come
	c.start(c.nodes...)
	down, up := c.nodes[0], c.nodes[1]
	up.put("p", "long ago")
	c.stop(down)
	up.splitNow("m")
	c.cutLogs(up)
	d, _ := up.n.oracle.Directory().Find([]byte("m"))
	c.start(down)
	cl := down.client()
	c.eventually("the state", func() bool {
		r, err := cl.Get(within(t), "p", clientv3.WithSerializable())
		if err == nil && len(r.Kvs) == 0 {
			t.Errorf("p is gone at revision %d", r.Header.Revision)
			return true
		}
		return down.n.host.Served(d.ID) != nil
	})
}

// splitRegion returns the region that held the key, or zero, and the one that begins with it.
func (n *testNode) splitRegion(ctx context.Context, key []byte) (of, made uint64, err error) {
	resp, err := n.n.admin.SplitRegion(ctx, &adminpb.SplitRegionRequest{Key: key})
	return resp.GetRegion(), resp.GetNewRegion(), err
}
