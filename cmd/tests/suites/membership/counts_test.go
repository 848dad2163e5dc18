package membership

import (
	"context"
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// withoutStoredCounts is the position of 0.5 in etcdbin.Releases: the last release that writes keys without their counts.
const withoutStoredCounts = 4

// TestStoredCountsThroughARollback changes the keys under a release that leaves the stored counts as they were.
func TestStoredCountsThroughARollback(t *testing.T) {
	t.Parallel()
	released, current := tc.OldRelease(t, withoutStoredCounts), tc.Braid(t)
	c := newCluster(t, multiGroup).bootstrap(3)
	key := func(i int) string { return fmt.Sprintf("k/%05d", i) }
	create := func(from, to int) {
		client := c.Dial(c.Nodes...)
		for ; from < to; from += 100 {
			var ops []clientv3.Op
			for i := range 100 {
				ops = append(ops, clientv3.OpPut(key(from+i), ""))
			}
			tc.Value(client.Txn(bounds.Context(t)).Then(ops...).Commit())(t)
		}
	}
	restartAll := func(bin string, stop func()) {
		stop()
		for _, n := range c.Nodes {
			c.use(n, bin)
		}
		c.start(c.Nodes...)
	}
	shutDown, crash := func() { c.StopNodes(c.Nodes...) }, func() { tc.Must(t, c.Kill()) }
	compare := func(when string, total int) {
		for _, n := range c.Nodes {
			client := c.Dial(n)
			for _, r := range []struct{ from, to int }{{0, 99999}, {1234, 23456}} {
				from, to := key(r.from), clientv3.WithRange(key(r.to))
				counted := tc.Value(client.Get(bounds.Context(t), from, to, clientv3.WithLimit(1)))(t)
				listed := tc.Value(client.Get(bounds.Context(t), from, to, clientv3.WithKeysOnly()))(t)
				if int(counted.Count) != len(listed.Kvs) || r.from == 0 && len(listed.Kvs) != total {
					t.Fatalf("%s, %s counts %d keys from %s and lists %d; there are %d in all", when, n.Name, counted.Count, from, len(listed.Kvs), total)
				}
			}
		}
	}
	check := func(when string, total int) {
		compare(when, total)
		for _, n := range c.Nodes {
			bounds.Eventually(t, "the stored counts of "+n.Name+" "+when, func(ctx context.Context) error {
				return tc.CheckMetric(ctx, n.ClientURL(), "braid_mvcc_stored_count_keys", func(keys float64) bool { return keys == float64(total) })
			})
		}
		compare(when+", with all counts stored", total)
	}

	create(0, 20000)
	c.Admin("region", "split", key(9000))
	check("after a split", 20000)
	restartAll(released, shutDown)
	create(20000, 25000)
	tc.Value(c.Dial(c.Nodes...).Delete(bounds.Context(t), key(5000), clientv3.WithRange(key(12000))))(t)
	restartAll(current, shutDown) // the release has flushed, so no log is replayed
	check("after a rollback", 18000)
	create(6000, 7000)
	restartAll(current, crash)
	check("after a crash", 19000)
}
