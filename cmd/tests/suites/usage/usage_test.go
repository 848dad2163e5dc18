// Package usage tests braid usage against real processes.
package usage

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var bounds = tc.Bounds{Timeout: 3 * time.Minute, Interval: 250 * time.Millisecond}

var seed = flag.Uint64("seed", 1, "of the random data")

type cluster struct {
	*tc.Cluster
	client *clientv3.Client // of the first node
}

// newCluster prepares nodes without starting them. Commands go to the first.
func newCluster(t *testing.T, size int, args ...string) *cluster {
	c := &cluster{Cluster: tc.New(t, bounds, tc.Braid(t), size, args...)}
	c.Flags = []string{"--endpoints=" + c.Nodes[0].Endpoint(), "--command-timeout=1m"}
	return c
}

func (c *cluster) start() *cluster {
	c.client = c.StartAll().Dial(c.Nodes[0])
	return c
}

func (c *cluster) braid(args ...string) (stdout, stderr string, status int) {
	cmd := c.Braid(args...)
	status = cmd.Wait()
	return cmd.Stdout(), cmd.Stderr(), status
}

type row struct {
	Prefix                        string
	Keys, LiveBytes, HistoryBytes int64
}

func (r *row) add(o row) {
	r.Keys, r.LiveBytes, r.HistoryBytes = r.Keys+o.Keys, r.LiveBytes+o.LiveBytes, r.HistoryBytes+o.HistoryBytes
}

type report struct {
	Total, Rest  row
	Children     []row
	RestChildren int
	Complete     bool
	Warnings     []string
}

func escape(key string) string {
	quoted := strconv.Quote(key)
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}

func randomKey(rng *rand.Rand) (key string) {
	for range 1 + rng.IntN(8) {
		key += []string{"/", "/", "/", "a", "b", "m", "\x00", "\xff", "\n", `\`, `"`, "é"}[rng.IntN(12)]
	}
	return key
}

// fill writes, overwrites and deletes keys. Some values are large enough for blob files.
func (c *cluster) fill(rng *rand.Rand, txns int) {
	for range txns {
		ops := map[string]clientv3.Op{}
		for range 100 {
			key := randomKey(rng)
			if ops[key] = clientv3.OpPut(key, strings.Repeat("v", rng.IntN(1<<rng.IntN(13)))); rng.IntN(4) == 0 {
				ops[key] = clientv3.OpDelete(key)
			}
		}
		tc.Must(c.T, tc.ErrOf(c.client.Txn(c.T.Context()).Then(slices.Collect(maps.Values(ops))...).Commit()))
	}
	tc.Must(c.T, tc.ErrOf(c.client.Delete(c.T.Context(), "b/", clientv3.WithPrefix())))
	tc.Must(c.T, tc.ErrOf(c.client.Put(c.T.Context(), "last", "")))
}

// readAll sizes each key by a range over all keys and a watch of all history.
func (c *cluster) readAll(withHistory bool) map[string]row {
	ctx, cancel := context.WithCancel(bounds.Context(c.T))
	defer cancel()
	all, err := c.client.Get(ctx, "", clientv3.WithPrefix())
	tc.Must(c.T, err)
	keys := map[string]row{}
	for _, kv := range all.Kvs {
		keys[string(kv.Key)] = row{Keys: 1, LiveBytes: int64(len(kv.Key) + len(kv.Value) + 32)}
	}
	if !withHistory {
		return keys
	}
	for key, r := range keys {
		r.HistoryBytes = -r.LiveBytes
		keys[key] = r
	}
	for resp := range c.client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(1)) {
		tc.Must(c.T, resp.Err())
		for _, e := range resp.Events {
			r := keys[string(e.Kv.Key)]
			r.HistoryBytes += int64(len(e.Kv.Key) + len(e.Kv.Value) + 32)
			keys[string(e.Kv.Key)] = r
		}
		if n := len(resp.Events); n > 0 && resp.Events[n-1].Kv.ModRevision == all.Header.Revision {
			return keys
		}
	}
	c.T.Fatal("the watch ended early")
	return nil
}

func expected(keys map[string]row, prefix string, depth, top int) report {
	want, children := report{Total: row{Prefix: escape(prefix)}, Complete: true}, map[string]row{}
	for key, r := range keys {
		if !strings.HasPrefix(key, prefix) {
			continue
		}
		end := len(prefix)
		for slashes := 0; slashes < depth && end < len(key); end++ {
			if key[end] == '/' && end > 0 {
				slashes++
			}
		}
		child := children[key[:end]]
		child.add(r)
		children[key[:end]] = child
		want.Total.add(r)
	}
	for i, name := range slices.SortedFunc(maps.Keys(children), func(a, b string) int {
		x, y := children[a], children[b]
		return cmp.Or(cmp.Compare(y.LiveBytes+y.HistoryBytes, x.LiveBytes+x.HistoryBytes), cmp.Compare(a, b))
	}) {
		if r := children[name]; i < top {
			r.Prefix = escape(name)
			want.Children = append(want.Children, r)
		} else {
			want.Rest.add(r)
			want.RestChildren++
		}
	}
	return want
}

// compare runs the i-th of a series of different queries, on each node in turn.
func (c *cluster) compare(keys map[string]row, i int) error {
	prefix, depth, top := []string{"", "/", "", "\xff", "a/", "\x00", `\`}[i%7], (i+1)%4, []int{10000, 3, 50}[i%3]
	got := tc.Parse[report](c.T, c.Admin("usage", escape(prefix), "-o", "json", fmt.Sprint("--depth=", depth), fmt.Sprint("--top=", top),
		"--endpoints", c.Nodes[i%len(c.Nodes)].Endpoint()))
	got.Warnings = nil
	if got, want := fmt.Sprint(got), fmt.Sprint(expected(keys, prefix, depth, top)); got != want {
		return fmt.Errorf("%q at depth %d: got\n%.600s\nwant\n%.600s", prefix, depth, got, want)
	}
	return nil
}

func TestAgreesWithFullRead(t *testing.T) {
	for i, mode := range []string{"--region-split-keys=/a,a,a/b,m", "--single-group"} {
		t.Run(mode, func(t *testing.T) {
			if i > 0 {
				tc.SkipIfShort(t)
			}
			c := newCluster(t, 3, mode, "--unsafe-no-fsync").start()
			rng := rand.New(rand.NewPCG(*seed, 1))
			c.fill(rng, 40)
			tc.Must(t, tc.ErrOf(c.client.Defragment(t.Context(), c.Nodes[0].Endpoint()))) // flushes
			c.fill(rng, 15)
			keys := c.readAll(true)
			for i := range 6 {
				tc.Must(t, c.compare(keys, i))
			}

			last, err := c.client.Put(t.Context(), "last", "")
			tc.Must(t, err)
			tc.Must(t, tc.ErrOf(c.client.Compact(t.Context(), last.Header.Revision)))
			keys = c.readAll(false)
			bounds.Eventually(t, "the sizes after a compaction", func(context.Context) error { return c.compare(keys, 0) }) // MVCC GC runs in the background
		})
	}
}

func TestAgreesDuringSplitsMovesAndMerges(t *testing.T) {
	tc.SkipIfShort(t)
	c := newCluster(t, 5, "--region-replicas=3", "--region-split-keys=a", "--unsafe-no-fsync").start()
	c.Admin("scheduler", "pause")
	rng := rand.New(rand.NewPCG(*seed, 2))
	c.fill(rng, 60)
	keys := c.readAll(true)

	// A command spends most of its second observing requests, so several must overlap to meet the changes.
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	for worker := range 4 {
		wg.Go(func() {
			for i := worker; ctx.Err() == nil; i += 5 {
				if err := c.compare(keys, i); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for range 4 {
		c.Admin("region", "split", fmt.Sprintf("0x%x", randomKey(rng)))
		regions := c.Regions()
		r := regions[rng.IntN(len(regions))]
		to := c.Nodes[slices.IndexFunc(c.Nodes, func(n *proc.Node) bool { return !r.Has(n.Name) })]
		c.Admin("region", "move", fmt.Sprint(r.ID), r.Peers[rng.IntN(3)].StoreName, to.Name)
	}
	regions := c.Regions()
	c.Admin("region", "merge", fmt.Sprint(regions[1].ID), fmt.Sprint(regions[2].ID))
	tc.Must(t, c.compare(keys, 0))
}

func TestUnavailableRangeIsNamed(t *testing.T) {
	tc.SkipIfShort(t)
	c := newCluster(t, 7, "--region-replicas=3", "--region-split-keys=a,b", "--unsafe-no-fsync").start()
	c.Admin("scheduler", "pause")
	c.fill(rand.New(rand.NewPCG(*seed, 3)), 10)
	keys := c.readAll(true)
	// The middle region gets three nodes of its own, which PD can do without.
	type store struct {
		Name    string
		PDVoter bool
	}
	stores := tc.Parse[struct{ Stores []store }](t, c.Admin("pd", "status", "-o", "json")).Stores
	stores = slices.DeleteFunc(stores, func(s store) bool { return s.Name == "n1" })
	slices.SortStableFunc(stores, func(a, b store) int { return cmp.Compare(fmt.Sprint(a.PDVoter), fmt.Sprint(b.PDVoter)) })
	doomed, spared := []string{stores[0].Name, stores[1].Name, stores[2].Name}, []string{stores[3].Name, stores[4].Name, stores[5].Name}
	for i, homes := range [][]string{spared, doomed, spared} {
		for _, home := range homes {
			if r := c.Regions()[i]; !r.Has(home) {
				from := slices.IndexFunc(r.Peers, func(p tc.Peer) bool { return !slices.Contains(homes, p.StoreName) })
				c.Admin("region", "move", fmt.Sprint(r.ID), r.Peers[from].StoreName, home)
			}
		}
	}
	for _, n := range c.Nodes {
		if slices.Contains(doomed, n.Name) {
			tc.Must(t, n.Kill())
		}
	}
	stdout, stderr, status := c.braid("usage", "-o", "json")
	got := tc.Parse[report](t, stdout)
	maps.DeleteFunc(keys, func(key string, _ row) bool { return key[0] == 'a' })
	if status != 1 || !strings.Contains(stderr, "incomplete") || got.Complete || got.Total != expected(keys, "", 1, 50).Total ||
		len(got.Warnings) != 2 || !strings.HasPrefix(got.Warnings[0], `the sizes leave out ["a", "b"): `) || !strings.Contains(got.Warnings[1], doomed[0]) {
		t.Errorf("status %d, %s, total %v, warnings %q", status, stderr, got.Total, got.Warnings)
	}
}

func TestRatesAndDoctor(t *testing.T) {
	tc.SkipIfShort(t)
	c := newCluster(t, 3, "--quota-backend-bytes=4000000", "--unsafe-no-fsync").start()
	for i := range 7 {
		tc.Must(t, tc.ErrOf(c.client.Put(t.Context(), fmt.Sprint("/r/big\n/", i), strings.Repeat("v", 500_000))))
	}
	tc.Must(t, tc.ErrOf(c.client.Put(t.Context(), "/r/busy/k", "")))
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() {
		for proc.Wait(ctx, 10*time.Millisecond) == nil {
			_, _ = c.client.Get(ctx, "/r/busy/k") // a failure shows as a missing rate
		}
	})
	other := "--endpoints=" + c.Nodes[2].Endpoint()
	rows := tc.Parse[struct {
		Children []struct{ ReadsPerSecond, WritesPerSecond float64 }
	}](t, c.Admin("usage", "/r/", "-o", "json", other)).Children
	if len(rows) != 2 || rows[0].ReadsPerSecond != 0 || rows[1].ReadsPerSecond == 0 || rows[1].ReadsPerSecond > 110 || rows[1].WritesPerSecond != 0 {
		t.Errorf("rates: %v", rows)
	}
	t.Logf("\n%s", c.Admin("usage", "--depth=2"))
	bounds.Eventually(t, "the doctor", func(context.Context) error { // the first examination may end before the scan
		if stdout, _, _ := c.braid("doctor", other); !strings.Contains(stdout, `the largest prefix is "/r/big\n/", with 3.3 MiB live`) ||
			!strings.Contains(stdout, `the busiest prefix is "/r/busy/"`) {
			return fmt.Errorf("the doctor says:\n%s", stdout)
		}
		return nil
	})
}

func TestRefusals(t *testing.T) {
	tc.SkipIfShort(t)
	c := newCluster(t, 3, "--unsafe-no-fsync").start()
	ctx := t.Context()
	c.AddUser("tenant", "secret", tc.Span{Start: "/t/", End: "/t0"})
	expect := func(line string, wantStatus int, want string) {
		t.Helper()
		if stdout, stderr, status := c.braid(strings.Fields("usage " + line)...); status != wantStatus || stdout != "" || !strings.Contains(stderr, want) {
			t.Errorf("%s: status %d, %q, %q; want %d and %q", line, status, stdout, stderr, wantStatus, want)
		}
	}
	expect("a b", 2, "at most 1 arg")
	expect(`a\x4`, 2, `write a byte as \xNN`)
	expect("--depth=-1", 2, "must not be negative")
	expect("--depth=deep", 2, "--depth")
	expect("--observe=1h", 2, "from 0 to 1m")
	expect("--top=10001", 2, "from 0 to 10000")

	tc.Must(t, c.Nodes[1].Pause())
	tc.Must(t, c.Nodes[2].Pause())
	expect("--command-timeout=2s", 1, "needs a quorum")
	tc.Must(t, c.Nodes[1].Resume())
	tc.Must(t, c.Nodes[2].Resume())

	bounds.Eventually(t, "a write", func(context.Context) error { return tc.ErrOf(c.client.Put(ctx, "k", "")) })
	c.EnableAuth("secret")
	expect("/t/", 1, "pass --user")
	expect("/ --user=tenant:secret", 1, "needs the root role")
	c.Admin("usage", "/t/", "--user=tenant:secret")
	if got := tc.Parse[report](t, c.Admin("usage", "--user=root:secret", "-o", "json")); got.Total.Keys != 1 {
		t.Errorf("as root: %v", got)
	}
}
