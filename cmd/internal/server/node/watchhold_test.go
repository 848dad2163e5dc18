package node

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/mvcc"
	"braid/watchsvc"
)

// The watcher reads nothing until a physical compaction on another node has returned.
func TestCurrentWatcherOutlastsCompaction(t *testing.T) {
	for name, start := range map[string]func(*testing.T) *testCluster{
		"single group": func(t *testing.T) *testCluster { return startWithTinyBulk(t, 3, singleGroupMode) },
		"other regions": func(t *testing.T) *testCluster {
			return startWithTinyBulk(t, 5, threeReplicas, splitAt("b", "d", "h", "k", "p", "t"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // it mostly waits
			c := start(t)
			watching, compacting := c.nodes[0], c.nodes[1]
			client := watching.client()
			lease := mustDo[*clientv3.LeaseGrantResponse](t)(client.Grant(within(t), 3600)).ID
			const keys = 7 * 10
			var ops []clientv3.Op
			for i := range keys {
				key := fmt.Sprintf("%c%d", "acfjmqx"[i%7], i)
				if i%2 == 0 {
					ops = append(ops, clientv3.OpPut(key, key, clientv3.WithLease(lease)))
				} else {
					ops = append(ops, clientv3.OpPut(key, key))
				}
			}
			written := mustDo[*clientv3.TxnResponse](t)(client.Txn(within(t)).Then(ops...).Commit()).Header.Revision

			hub := watching.n.watches
			stream := hub.NewStream()
			defer stream.Close()
			if err := stream.Watch(within(t), watchsvc.Request{Start: mvcc.Revision(written + 1), PrevKV: true}); err != nil {
				t.Fatal(err)
			}
			mustDo[*clientv3.LeaseRevokeResponse](t)(client.Revoke(within(t), lease))
			mustDo[*clientv3.DeleteResponse](t)(client.Delete(within(t), "a", clientv3.WithFromKey()))
			last := watching.put("last", "")
			if compacting.compact(last, true); compacting.collected() > mvcc.Revision(written) {
				t.Errorf("collected through %d, although the watcher needs %d", compacting.collected(), written)
			}

			deleted := 0
			for ctx, rev := within(t), written; rev < last; {
				r, ok, err := stream.Next(ctx)
				if err != nil || r.Canceled || ctx.Err() != nil {
					t.Fatalf("after revision %d: %+v, %v, %v", rev, r, err, ctx.Err())
				}
				if !ok {
					select {
					case <-stream.Ready():
					case <-ctx.Done():
					}
				}
				for i, e := range r.Events {
					rev = e.Kv.ModRevision
					if l, ok := r.TakeLookup(i); ok {
						previous := []watchsvc.Lookup{l}
						if err := hub.Lookup(ctx, previous); err != nil || !previous[0].Found || string(previous[0].Version.Value) != string(e.Kv.Key) {
							t.Fatalf("before revision %d, %s was %+v: %v", rev, e.Kv.Key, previous[0], err)
						}
						deleted++
					}
				}
			}
			if _, ok, err := stream.Next(within(t)); ok || err != nil || deleted != keys {
				t.Fatalf("%d deletions, and more responses: %v, %v", deleted, ok, err)
			}

			// A watcher that has everything delays nothing.
			mustDo[*pb.DefragmentResponse](t)(pb.NewMaintenanceClient(compacting.conn).Defragment(within(t), &pb.DefragmentRequest{}))
			if got := compacting.collected(); got != mvcc.Revision(last) {
				t.Errorf("collected through %d, want %d", got, last)
			}
			stream.Close()
			c.stop(c.nodes...)
		})
	}
}
