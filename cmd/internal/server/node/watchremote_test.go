package node

import (
	"context"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/base/config"
	"braid/region/host"
)

// fiveNodes is a cluster where no node has a replica of every region.
func fiveNodes(t *testing.T, change ...func(*config.Config)) *testCluster {
	t.Helper()
	c := newCluster(t, 5, append(change, threeReplicas, splitAt("b", "d", "h", "k", "p", "t"))...)
	c.start(c.nodes...)
	for _, n := range c.nodes {
		regions, here := n.n.oracle.Regions(), 0
		for _, d := range regions {
			if n.n.host.Served(d.ID) != nil {
				here++
			}
		}
		if here == 0 || here == len(regions) {
			t.Fatalf("%s has %d of %d regions", n.cfg.Name, here, len(regions))
		}
	}
	return c
}

// seen is a watch's events, each once, in order.
type seen struct {
	name string
	ch   clientv3.WatchChan
	next int64
}

func (s *seen) expect(t *testing.T, upto int64) {
	t.Helper()
	for s.next < upto {
		r, ok := <-s.ch
		if !ok || r.Err() != nil {
			t.Fatalf("%s ended at %d: %v", s.name, s.next, r.Err())
		}
		for _, e := range r.Events {
			if e.Kv.ModRevision != s.next {
				t.Fatalf("%s: event %d, want %d", s.name, e.Kv.ModRevision, s.next)
			}
			if e.Kv.Version > 1 && e.PrevKv == nil || e.PrevKv != nil && string(e.PrevKv.Key) != string(e.Kv.Key) {
				t.Fatalf("%s: event %d of version %d with %v before", s.name, s.next, e.Kv.Version, e.PrevKv)
			}
			s.next++
		}
	}
}

// TestWatchFiveNodes: every node serves watches of everything, history and live, also while the nodes
// that it hears of events from stop and come back.
func TestWatchFiveNodes(t *testing.T) {
	skipIfShort(t)
	t.Parallel() // it mostly waits
	c := fiveNodes(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience) // it is long with the race detector
	defer cancel()
	next := int64(2)
	write := func(n *testNode, count int) {
		for range count {
			if got := n.put(fmt.Sprintf("%c", "acfjmqx"[next%7]), "v"); got != next {
				t.Fatalf("put at %d, want %d", got, next)
			}
			next++
		}
	}
	write(c.nodes[0], 70)
	watch := func(n *testNode, from int64) *seen {
		return &seen{fmt.Sprint(n.cfg.Name, " from ", from), n.client().Watch(ctx, "a", clientv3.WithFromKey(), clientv3.WithRev(from), clientv3.WithPrevKV()), from}
	}
	lists := make([][]*seen, len(c.nodes))
	for i, n := range c.nodes {
		lists[i] = []*seen{watch(n, 2), watch(n, 50), watch(n, next+20)}
	}
	expect := func(list []*seen) {
		t.Helper()
		for _, s := range list {
			s.expect(t, next)
		}
	}
	write(c.nodes[1], 70)
	for _, list := range lists {
		expect(list)
	}
	for i := range c.nodes {
		c.stop(c.nodes[i])
		write(c.nodes[(i+1)%5], 30)
		for j := range lists {
			if j != i {
				expect(lists[j])
			}
		}
		c.start(c.nodes[i])
		write(c.nodes[i], 30)
		lists[i] = []*seen{watch(c.nodes[i], 2)}
		for _, list := range lists {
			expect(list)
		}
	}
	c.stop(c.nodes...)
}

// TestWatchElsewhere: watches of regions that are on other nodes only, alone and with others, answer as
// those that are not.
func TestWatchElsewhere(t *testing.T) {
	skipIfShort(t)
	t.Parallel() // it mostly waits
	c := fiveNodes(t, func(c *config.Config) { c.WatchProgressNotifyInterval = 100 * time.Millisecond })
	for _, n := range c.nodes {
		for _, key := range []string{"a", "c", "f", "j", "m", "q", "x"} {
			cl := n.client()
			first := n.put(key, "1")
			w := n.watch()
			w.create(&pb.WatchCreateRequest{Key: []byte(key), PrevKv: true, StartRevision: first})
			if r := w.next(); !r.Created || r.Canceled {
				t.Fatalf("%s: %s", n.cfg.Name, show(r))
			}
			if r := w.next(); len(r.Events) != 1 || r.Events[0].Kv.ModRevision != first {
				t.Fatalf("%s: %s, want the put at %d", n.cfg.Name, show(r), first)
			}
			// A transaction over all the regions is one response, in the order of the keys' operations.
			var ops []clientv3.Op
			for _, k := range []string{"x", "c", "a", "m", "f", "q", "j"} {
				ops = append(ops, clientv3.OpPut(k, "2"))
			}
			all := n.watch()
			all.create(&pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte{0}})
			all.next()
			txn := mustDo[*clientv3.TxnResponse](t)(cl.Txn(within(t)).Then(ops...).Commit())
			var order []byte
			for _, e := range all.next().Events {
				order = append(order, e.Kv.Key...)
			}
			if string(order) != "xcamfqj" {
				t.Fatalf("%s: a transaction's events came as %q", n.cfg.Name, order)
			}
			r := w.next()
			if want := fmt.Sprintf("id=0 rev=%d PUT(%s=2@%d c%d v%d)<-1@%d", txn.Header.Revision, key, txn.Header.Revision, r.Events[0].Kv.CreateRevision, r.Events[0].Kv.Version, first); show(r) != want {
				t.Fatalf("%s: got  %s\nwant %s", n.cfg.Name, show(r), want)
			}
			// Progress: on request, and though nothing happens in the region.
			other := c.nodes[(n.i+1)%5].put("zz", "far away")
			if got := n.put("z", "further"); got != other+1 {
				t.Fatal("somebody else writes")
			}
			w.progress()
			for r := w.next(); r.Header.Revision < other+1; r = w.next() {
				if len(r.Events) > 0 || r.WatchId != -1 {
					t.Fatalf("%s: %s, want progress", n.cfg.Name, show(r))
				}
				w.progress()
			}
			w.cancel()
			all.cancel()
		}
	}
	// Compacted history is refused with the revision, wherever it would have been.
	rev := c.nodes[0].put("a", "last")
	mustDo[*clientv3.CompactResponse](t)(c.nodes[0].client().Compact(within(t), rev, clientv3.WithCompactPhysical()))
	for _, n := range c.nodes {
		cl := n.client()
		for _, key := range []string{"a", "c", "f", "j", "m", "q", "x"} {
			// A node that is behind the compaction may have the history still, as with etcd.
			c.eventually(fmt.Sprintf("on %s a watch of %s from 2 on is compacted at %d", n.cfg.Name, key, rev), func() bool {
				ctx, cancel := context.WithCancel(within(t))
				defer cancel()
				r := <-cl.Watch(ctx, key, clientv3.WithRev(2))
				if r.CompactRevision == 0 && (r.Err() != nil || len(r.Events) == 0) {
					t.Errorf("%s, a watch of %s from 2 on: %v", n.cfg.Name, key, r)
				}
				return r.CompactRevision == rev
			})
		}
	}
	c.stop(c.nodes...)
}

// replicaOf returns the local replica of the region that holds a key.
func replicaOf(r *host.Host, key string) *host.Replica {
	for _, h := range r.All() {
		if h.Descriptor().Span.Contains([]byte(key)) {
			return h
		}
	}
	return nil
}
