package node

import (
	"fmt"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// eventsThrough prints a watch's events up to a revision.
func eventsThrough(t *testing.T, watch clientv3.WatchChan, last int64) (events []string) {
	for seen := int64(0); seen < last; {
		resp, ok := <-watch
		if !ok || resp.Err() != nil {
			t.Fatalf("the watch ended at revision %d: %v", seen, resp.Err())
		}
		for _, e := range resp.Events {
			seen = e.Kv.ModRevision
			events = append(events, fmt.Sprintf("%d %s %s prev=%s", seen, e.Type, e.Kv.Key, e.PrevKv.GetValue()))
		}
	}
	return events
}

func TestKeyPutAndDeletedInOneRevision(t *testing.T) {
	t.Parallel()
	shapes(t, 1, func(t *testing.T, c *testCluster) {
		n, ctx := c.nodes[0], within(t)
		cli := n.client()
		lease := clientv3.WithLease(mustDo[*clientv3.LeaseGrantResponse](t)(cli.Grant(ctx, 3600)).ID)
		nested := func(ops ...clientv3.Op) clientv3.Op { return clientv3.OpTxn(nil, ops, nil) }
		watch := func() clientv3.WatchChan {
			return n.client().Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(2), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		}
		live := watch()
		<-live
		n.put("a1", "old")
		for _, ops := range [][]clientv3.Op{
			{nested(clientv3.OpPut("a1", "new"), clientv3.OpPut("a2", "kept")), nested(clientv3.OpDelete("a1"))},
			{nested(clientv3.OpPut("a3", "new", lease), clientv3.OpPut("m", "kept"), clientv3.OpPut("z", "new")),
				nested(clientv3.OpDelete("a3", clientv3.WithRange("b")), clientv3.OpDelete("z"))},
		} {
			mustDo[*clientv3.TxnResponse](t)(cli.Txn(ctx).Then(ops...).Commit())
		}
		last := n.put("a3", "again")
		want := []string{
			"2 PUT a1 prev=",
			"3 PUT a2 prev=", "3 DELETE a1 prev=old",
			"4 PUT m prev=", "4 DELETE a3 prev=", "4 DELETE z prev=",
			"5 PUT a3 prev=",
		}
		check := func(source string, events clientv3.WatchChan) {
			if got := eventsThrough(t, events, last); !slices.Equal(got, want) {
				t.Errorf("%s:\ngot  %q\nwant %q", source, got, want)
			}
		}
		check("live", live)
		check("recent events", watch())
		c.restart(n)
		check("after a restart", watch())
	})
}

func TestSortTargetWithoutOrderSortsBeforeTheLimit(t *testing.T) {
	t.Parallel()
	shapes(t, 1, func(t *testing.T, c *testCluster) {
		n, ctx := c.nodes[0], within(t)
		cli := n.client()
		n.put("d", "1")
		for _, key := range []string{"c", "b", "a", "c", "b", "a"} {
			n.put(key, "2")
		}
		for _, target := range []clientv3.SortTarget{clientv3.SortByModRevision, clientv3.SortByCreateRevision, clientv3.SortByVersion, clientv3.SortByValue} {
			get := clientv3.OpGet("a", clientv3.WithRange("e"), clientv3.WithSort(target, clientv3.SortNone), clientv3.WithLimit(1))
			inTxn := func(write clientv3.Op) *clientv3.GetResponse {
				resp := mustDo[*clientv3.TxnResponse](t)(cli.Txn(ctx).Then(write, get).Commit())
				return (*clientv3.GetResponse)(resp.Responses[1].GetResponseRange())
			}
			for name, resp := range map[string]*clientv3.GetResponse{
				"alone":                  mustDo[clientv3.OpResponse](t)(cli.Do(ctx, get)).Get(),
				"after a put in range":   inTxn(clientv3.OpPut("a", "2")),
				"after a put outside it": inTxn(clientv3.OpPut("z", "2")),
			} {
				if len(resp.Kvs) != 1 || string(resp.Kvs[0].Key) != "d" || !resp.More || resp.Count != 4 {
					t.Errorf("target %d, %s: got %v of %d keys, want d of 4", target, name, resp.Kvs, resp.Count)
				}
			}
		}
	})
}
