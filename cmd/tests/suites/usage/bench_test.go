package usage

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/target"
	tc "braid/cmd/tests/testcluster"
)

var benchKeys = flag.Int("keys", 0, "run the benchmark with this many keys")

const (
	txnKeys     = 2000
	probeEvery  = 4 * time.Millisecond
	probeTime   = 10 * time.Second
	scanTimeMax = 10 * time.Second // for ten million keys
)

func benchKey(i int) string { return fmt.Sprintf("/flat/%09d", i) }

// probe sends gets and puts at a fixed rate while work runs, and returns their sorted latencies.
func (c *cluster) probe(work func()) (gets, puts []time.Duration) {
	ctx, stop := context.WithCancel(c.T.Context())
	var mu sync.Mutex
	var wg sync.WaitGroup
	wg.Go(func() {
		for i, began := 0, time.Now(); proc.Wait(ctx, time.Until(began.Add(time.Duration(i)*probeEvery))) == nil; i++ {
			wg.Go(func() {
				op, into := clientv3.OpGet(benchKey(rand.IntN(*benchKeys))), &gets
				if i%2 == 0 {
					op, into = clientv3.OpPut(fmt.Sprint("/probe/", i%100), "value"), &puts
				}
				sent := time.Now()
				if _, err := c.client.Do(c.T.Context(), op); err != nil {
					c.T.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				*into = append(*into, time.Since(sent))
			})
		}
	})
	defer func() { stop(); wg.Wait(); slices.Sort(gets); slices.Sort(puts) }()
	work()
	return
}

// resources returns the CPU time of all nodes, and the resident memory of each.
func (c *cluster) resources() (cpu time.Duration, resident []int64) {
	for _, n := range c.Nodes {
		resident = append(resident, tc.Value(n.RSS())(c.T))
	}
	return c.CPU(), resident
}

// allocated returns the bytes that all nodes have ever allocated on the Go heap.
func (c *cluster) allocated() (sum float64) {
	for _, n := range c.Nodes {
		sum += tc.Value(tc.Metric(c.T.Context(), n.ClientURL(), "go_memstats_alloc_bytes_total"))(c.T)
	}
	return sum
}

// TestBenchmark scans a prefix of which every key is a direct child.
func TestBenchmark(t *testing.T) {
	if *benchKeys == 0 {
		t.Skip("needs -keys")
	}
	c := newCluster(t, 3, fmt.Sprint("--max-txn-ops=", txnKeys), "--memory-budget-bytes=1073741824").start()
	began := time.Now()
	var loaders errgroup.Group
	loaders.SetLimit(4)
	for first := 0; first < *benchKeys; first += txnKeys {
		loaders.Go(func() error {
			var ops []clientv3.Op
			for i := first; i < min(first+txnKeys, *benchKeys); i++ {
				ops = append(ops, clientv3.OpPut(benchKey(i), fmt.Sprintf("%016x%s", rand.Uint64(), strings.Repeat("v", i%32))))
			}
			return tc.ErrOf(c.client.Txn(t.Context()).Then(ops...).Commit())
		})
	}
	tc.Must(t, loaders.Wait())
	loading, _ := c.resources()
	t.Logf("loaded %d keys in %v, with %v of CPU", *benchKeys, time.Since(began).Round(time.Second), loading)
	for range 30 { // until LSM compactions have ended
		before, _ := c.resources()
		tc.Must(t, proc.Wait(t.Context(), time.Second))
		if after, _ := c.resources(); after-before < 100*time.Millisecond {
			break
		}
	}

	var took []time.Duration
	scan := func() {
		began := time.Now()
		if r := tc.Parse[report](t, c.Admin("usage", "/flat/", "-o", "json")); r.Total.Keys != int64(*benchKeys) {
			t.Fatalf("counted %d keys", r.Total.Keys)
		}
		took = append(took, time.Since(began).Round(10*time.Millisecond))
	}
	cpuBefore, before := c.resources()
	allocated := c.allocated()
	scan() // also fills the block caches
	allocated = c.allocated() - allocated
	cpuAfter, warm := c.resources()
	idleGets, idlePuts := c.probe(func() { tc.Must(t, proc.Wait(t.Context(), probeTime)) })
	gets, puts := c.probe(func() {
		for began := time.Now(); time.Since(began) < probeTime; {
			scan()
		}
	})
	_, after := c.resources()

	t.Logf("%d regions; scans took %v; the first used %v of CPU and allocated %.1f MiB", len(c.Regions()), took, cpuAfter-cpuBefore, allocated/(1<<20))
	if limit := scanTimeMax * time.Duration(max(*benchKeys/10_000_000, 1)); slices.Max(took) > limit {
		target.Miss(t, "a scan took over %v", limit)
	}
	for i, n := range c.Nodes {
		t.Logf("%s: %d MiB resident before, %d after the first scan, %d at the end", n.Name, before[i]>>20, warm[i]>>20, after[i]>>20)
	}
	p99 := func(sorted []time.Duration) time.Duration {
		return sorted[len(sorted)*99/100].Round(10 * time.Microsecond)
	}
	for name, l := range map[string][2][]time.Duration{"get": {idleGets, gets}, "put": {idlePuts, puts}} {
		if t.Logf("%s p99: %v without scans, %v with", name, p99(l[0]), p99(l[1])); p99(l[1]) > 2*p99(l[0]) {
			target.Miss(t, "scans more than double the p99 of a %s", name)
		}
	}
}
