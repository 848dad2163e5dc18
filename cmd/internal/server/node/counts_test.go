package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/base/config"
	"braid/mvcc"
)

func (n *testNode) count(from, to string, opts ...clientv3.OpOption) int64 {
	n.t.Helper()
	opts = append(opts, clientv3.WithRange(to), clientv3.WithCountOnly())
	return mustDo[*clientv3.GetResponse](n.t)(n.client().Get(within(n.t), from, opts...)).Count
}

// awaitBucket waits until the stored counts know a span without a scan, and returns their number.
func (n *testNode) awaitBucket(from, to string) (keys int64) {
	n.eventually(fmt.Sprintf("%s has counted [%q, %q)", n.cfg.Name, from, to), func() bool {
		stored, end, known := n.n.engine.StoredCount(mvcc.Span{Start: []byte(from), End: []byte(to)}, mvcc.Latest)
		keys = stored.Keys
		return known && string(end) == to
	})
	return keys
}

// The region of one key gets a bucket of its own, which must know of the deletion.
func TestCountBeforeADeletionInARegionOfOneKey(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("a", "z"))
	c.start(c.nodes...)
	n := c.nodes[0]
	n.put("b", "")
	n.put("m", "")
	before := n.put("k", "")
	mustDo[*clientv3.DeleteResponse](t)(n.client().Delete(within(t), "k"))
	n.splitNow("k")
	n.awaitBucket("a", "k")
	n.splitNow("k\x00")
	n.awaitBucket("k", "k\x00")
	n.mergeNow("k")
	n.mergeNow("k\x00")
	if got := n.count("a", "z", clientv3.WithRev(before)); got != 3 {
		t.Errorf("counted %d keys before the deletion, want 3", got)
	}
}

// miscount writes five versions in revision 2 that the stored counts take at face value: later versions of new keys,
// which they miss, or first versions of existing keys, which they count twice.
func (n *testNode) miscount(prefix string, missed bool) {
	b := n.n.engine.NewBatch()
	for i := range 5 {
		v := mvcc.Version{Key: fmt.Append(nil, prefix, i), Create: 2, Mod: 2, Sub: int64(prefix[0])*10 + int64(i), Version: 1}
		if missed {
			v.Key, v.Version = append(v.Key, '+'), 2
		}
		n.noError(b.Put(&v))
	}
	n.noError(errors.Join(b.Commit(), b.Close()))
}

// Every replica has wrong counts for the prefixes b and x. Only the keys of b are deleted.
func TestWrongStoredCounts(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]int64{"too low": 15, "too high": 10} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			size := 3
			if testing.Short() {
				size = 1
			}
			c := startWithTinyBulk(t, size, splitAt("b", "c", "x", "y"), func(c *config.Config) { c.HeartbeatMs, c.ElectionMs = 100, 2000 })
			first := c.nodes[0]
			for _, prefix := range []string{"a", "b", "x"} {
				for i := range 10 {
					first.putApplied(fmt.Sprint(prefix, i), "v")
				}
			}
			for _, n := range c.nodes {
				for _, span := range [][2]string{{"b", "c"}, {"x", "y"}} {
					c.eventually("the puts are counted", func() bool { return n.awaitBucket(span[0], span[1]) == 10 })
					n.miscount(span[0], keys > 10)
				}
			}
			c.stop(first)
			if problems := first.verifyStopped(); len(problems) != 1 || !strings.Contains(problems[0].Error, "stored key count") {
				t.Errorf("verification of wrong counts found %v", problems)
			}
			c.start(first)

			c.eventually("the cluster serves", func() bool { return second(first.client().Get(within(t), "a")) == nil })
			deleted := mustDo[*clientv3.DeleteResponse](t)(first.client().Delete(within(t), "a", clientv3.WithRange("c"))).Deleted
			left := mustDo[*clientv3.GetResponse](t)(first.client().Get(within(t), "a", clientv3.WithRange("c"))).Kvs
			if deleted != 10+keys || len(left) > 0 {
				t.Fatalf("deleted %d of %d keys, and left %d", deleted, 10+keys, len(left))
			}
			for _, n := range c.nodes {
				c.eventually("the counts are rebuilt", func() bool { return n.awaitBucket("x", "y") == keys && n.awaitBucket("b", "c") == 0 })
				if n.logs.FilterMessageSnippet("stored key count").Len() == 0 || n.logs.FilterMessageSnippet("does not match").Len() > 0 {
					t.Errorf("the log of %s does not blame the counts, or blames a replica", n.cfg.Name)
				}
			}
			c.stop(first)
			if problems := first.verifyStopped(); len(problems) > 0 {
				t.Errorf("verification after the rebuild found %v", problems)
			}
		})
	}
}

func TestComparisonChecksStoredCounts(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("b", "c", "d"), checkOften)
	c.start(c.nodes...)
	n := c.nodes[0]
	n.put("b", "v")
	n.put("c", "v")
	c.eventually("right counts are checked", func() bool { return n.comparisons("match") > 20 && n.awaitBucket("b", "c") == 1 })
	if n.countLogs("wrong stored key count") > 0 {
		t.Fatal("a right count was reported as wrong")
	}
	n.miscount("b", true)
	c.eventually("the count is corrected", func() bool { return n.awaitBucket("b", "c") == 6 })
}
