// Package usage tests braid usage against real processes.
package usage

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
)

const patience = 3 * time.Minute

var (
	seed   = flag.Uint64("seed", 1, "of the random data")
	old    = flag.String("old", "", "a braid binary of release 0.3, for the mixed cluster")
	binary = sync.OnceValues(etcdbin.Braid)
)

type cluster struct {
	*proc.Cluster
	t      *testing.T
	client *clientv3.Client // of the first node
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func newCluster(t *testing.T, size int, args ...string) *cluster {
	bin, err := binary()
	must(t, err)
	nodes, err := proc.NewCluster(bin, t.TempDir(), size, args...)
	must(t, err)
	return &cluster{Cluster: nodes, t: t}
}

func (c *cluster) start() *cluster {
	c.t.Cleanup(func() { must(c.t, c.Kill()) })
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	must(c.t, c.Start(ctx))
	var err error
	c.client, err = clientv3.New(clientv3.Config{Endpoints: c.Endpoints()[:1], Logger: zap.NewNop()})
	must(c.t, err)
	c.t.Cleanup(func() { _ = c.client.Close() })
	return c
}

// braid runs a command against the first node, unless args name endpoints.
func (c *cluster) braid(args ...string) (stdout, stderr string, status int) {
	var out, errs strings.Builder
	cmd := exec.CommandContext(c.t.Context(), c.Nodes[0].Bin, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"ETCDCTL_ENDPOINTS=" + c.Nodes[0].Endpoint(), "ETCDCTL_COMMAND_TIMEOUT=1m"}, &out, &errs
	if err := cmd.Run(); cmd.ProcessState == nil {
		errs.WriteString(err.Error())
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

func (c *cluster) run(args ...string) string {
	c.t.Helper()
	stdout, stderr, status := c.braid(args...)
	if status != 0 {
		c.t.Fatalf("braid %q: status %d: %s", args, status, stderr)
	}
	return stdout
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

func parse[T any](t *testing.T, text string) (v T) {
	t.Helper()
	must(t, json.Unmarshal([]byte(text), &v))
	return v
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
		must(c.t, errorOf(c.client.Txn(c.t.Context()).Then(slices.Collect(maps.Values(ops))...).Commit()))
	}
	must(c.t, errorOf(c.client.Delete(c.t.Context(), "b/", clientv3.WithPrefix())))
	must(c.t, errorOf(c.client.Put(c.t.Context(), "last", "")))
}

// readAll sizes each key by a range over all keys and a watch of all history.
func (c *cluster) readAll(withHistory bool) map[string]row {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	all, err := c.client.Get(ctx, "", clientv3.WithPrefix())
	must(c.t, err)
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
		must(c.t, resp.Err())
		for _, e := range resp.Events {
			r := keys[string(e.Kv.Key)]
			r.HistoryBytes += int64(len(e.Kv.Key) + len(e.Kv.Value) + 32)
			keys[string(e.Kv.Key)] = r
		}
		if n := len(resp.Events); n > 0 && resp.Events[n-1].Kv.ModRevision == all.Header.Revision {
			return keys
		}
	}
	c.t.Fatal("the watch ended early")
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
	got := parse[report](c.t, c.run("usage", escape(prefix), "-o", "json", fmt.Sprint("--depth=", depth), fmt.Sprint("--top=", top),
		"--endpoints", c.Nodes[i%len(c.Nodes)].Endpoint()))
	got.Warnings = nil
	if got, want := fmt.Sprint(got), fmt.Sprint(expected(keys, prefix, depth, top)); got != want {
		return fmt.Errorf("%q at depth %d: got\n%.600s\nwant\n%.600s", prefix, depth, got, want)
	}
	return nil
}

func eventually(t *testing.T, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for err := check(); err != nil; err = check() {
		if proc.Wait(ctx, 250*time.Millisecond) != nil {
			t.Fatalf("timed out: %v", err)
		}
	}
}

func TestAgreesWithFullRead(t *testing.T) {
	for _, mode := range []string{"--region-split-keys=/a,a,a/b,m", "--single-group", "--hold-cluster-version"} {
		t.Run(mode, func(t *testing.T) {
			c := newCluster(t, 3, mode, "--unsafe-no-fsync").start()
			rng := rand.New(rand.NewPCG(*seed, 1))
			c.fill(rng, 40)
			must(t, errorOf(c.client.Defragment(t.Context(), c.Nodes[0].Endpoint()))) // flushes
			c.fill(rng, 15)
			keys := c.readAll(true)
			for i := range 6 {
				must(t, c.compare(keys, i))
			}

			last, err := c.client.Put(t.Context(), "last", "")
			must(t, err)
			must(t, errorOf(c.client.Compact(t.Context(), last.Header.Revision)))
			keys = c.readAll(false)
			eventually(t, func() error { return c.compare(keys, 0) }) // MVCC GC runs in the background
		})
	}
}

type region struct {
	ID       uint64
	StartKey []byte
	Peers    []struct{ StoreName string }
}

func (r region) has(name string) bool {
	return slices.ContainsFunc(r.Peers, func(p struct{ StoreName string }) bool { return p.StoreName == name })
}

func (c *cluster) regions() []region {
	return parse[struct{ Regions []region }](c.t, c.run("region", "list", "-o", "json")).Regions
}

func TestAgreesDuringSplitsMovesAndMerges(t *testing.T) {
	c := newCluster(t, 5, "--region-replicas=3", "--region-split-keys=a", "--unsafe-no-fsync").start()
	c.run("scheduler", "pause")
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
		c.run("region", "split", fmt.Sprintf("0x%x", randomKey(rng)))
		regions := c.regions()
		r := regions[rng.IntN(len(regions))]
		to := c.Nodes[slices.IndexFunc(c.Nodes, func(n *proc.Node) bool { return !r.has(n.Name) })]
		c.run("region", "move", fmt.Sprint(r.ID), r.Peers[rng.IntN(3)].StoreName, to.Name)
	}
	regions := c.regions()
	c.run("region", "merge", fmt.Sprint(regions[1].ID), fmt.Sprint(regions[2].ID))
	must(t, c.compare(keys, 0))
}

func TestUnavailableRangeIsNamed(t *testing.T) {
	c := newCluster(t, 7, "--region-replicas=3", "--region-split-keys=a,b", "--unsafe-no-fsync").start()
	c.run("scheduler", "pause")
	c.fill(rand.New(rand.NewPCG(*seed, 3)), 10)
	keys := c.readAll(true)
	// The middle region gets three nodes of its own, which PD can do without.
	type store struct {
		Name    string
		PDVoter bool
	}
	stores := parse[struct{ Stores []store }](t, c.run("pd", "status", "-o", "json")).Stores
	stores = slices.DeleteFunc(stores, func(s store) bool { return s.Name == "n1" })
	slices.SortStableFunc(stores, func(a, b store) int { return cmp.Compare(fmt.Sprint(a.PDVoter), fmt.Sprint(b.PDVoter)) })
	doomed, spared := []string{stores[0].Name, stores[1].Name, stores[2].Name}, []string{stores[3].Name, stores[4].Name, stores[5].Name}
	for i, homes := range [][]string{spared, doomed, spared} {
		for _, home := range homes {
			if r := c.regions()[i]; !r.has(home) {
				from := slices.IndexFunc(r.Peers, func(p struct{ StoreName string }) bool { return !slices.Contains(homes, p.StoreName) })
				c.run("region", "move", fmt.Sprint(r.ID), r.Peers[from].StoreName, home)
			}
		}
	}
	for _, n := range c.Nodes {
		if slices.Contains(doomed, n.Name) {
			must(t, n.Kill())
		}
	}
	stdout, stderr, status := c.braid("usage", "-o", "json")
	got := parse[report](t, stdout)
	maps.DeleteFunc(keys, func(key string, _ row) bool { return key[0] == 'a' })
	if status != 1 || !strings.Contains(stderr, "incomplete") || got.Complete || got.Total != expected(keys, "", 1, 50).Total ||
		len(got.Warnings) != 2 || !strings.HasPrefix(got.Warnings[0], `the sizes leave out ["a", "b"): `) || !strings.Contains(got.Warnings[1], doomed[0]) {
		t.Errorf("status %d, %s, total %v, warnings %q", status, stderr, got.Total, got.Warnings)
	}
}

func TestWithOlderNodes(t *testing.T) {
	if *old == "" {
		t.Skip("needs -old")
	}
	c := newCluster(t, 4, "--region-replicas=3", "--region-split-keys=a,b,m", "--unsafe-no-fsync")
	for _, n := range c.Nodes[1:] {
		n.Bin = *old
	}
	c.start().run("scheduler", "pause")
	c.fill(rand.New(rand.NewPCG(*seed, 4)), 10)
	keys := c.readAll(true)
	for i, r := range c.regions() { // n1 gets all regions but the second
		if other := c.Nodes[slices.IndexFunc(c.Nodes, func(n *proc.Node) bool { return !r.has(n.Name) })].Name; i == 1 && r.has("n1") {
			c.run("region", "move", fmt.Sprint(r.ID), "n1", other)
		} else if i != 1 && !r.has("n1") {
			c.run("region", "move", fmt.Sprint(r.ID), r.Peers[0].StoreName, "n1")
		}
	}
	stdout, _, status := c.braid("usage", "-o", "json")
	got := parse[report](t, stdout)
	maps.DeleteFunc(keys, func(key string, _ row) bool { return key[0] == 'a' })
	if t.Log(got.Warnings); status != 1 || got.Total != expected(keys, "", 1, 50).Total || len(got.Warnings) != 2 ||
		!strings.Contains(got.Warnings[0], "before 0.4") || !strings.HasSuffix(got.Warnings[1], "n2, n3, n4") {
		t.Errorf("status %d, total %v", status, got.Total)
	}
	if _, stderr, status := c.braid("usage", "--endpoints", c.Nodes[1].Endpoint()); status != 1 || !strings.Contains(stderr, "of this version") {
		t.Errorf("an older endpoint: status %d, %s", status, stderr)
	}
}

func TestRatesAndDoctor(t *testing.T) {
	c := newCluster(t, 3, "--quota-backend-bytes=4000000", "--unsafe-no-fsync").start()
	for i := range 7 {
		must(t, errorOf(c.client.Put(t.Context(), fmt.Sprint("/r/big\n/", i), strings.Repeat("v", 500_000))))
	}
	must(t, errorOf(c.client.Put(t.Context(), "/r/busy/k", "")))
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
	rows := parse[struct {
		Children []struct{ ReadsPerSecond, WritesPerSecond float64 }
	}](t, c.run("usage", "/r/", "-o", "json", other)).Children
	if len(rows) != 2 || rows[0].ReadsPerSecond != 0 || rows[1].ReadsPerSecond == 0 || rows[1].ReadsPerSecond > 110 || rows[1].WritesPerSecond != 0 {
		t.Errorf("rates: %v", rows)
	}
	t.Logf("\n%s", c.run("usage", "--depth=2"))
	eventually(t, func() error { // the first examination may end before the scan
		if stdout, _, _ := c.braid("doctor", other); !strings.Contains(stdout, `the largest prefix is "/r/big\n/", with 3.3 MiB live`) ||
			!strings.Contains(stdout, `the busiest prefix is "/r/busy/"`) {
			return fmt.Errorf("the doctor says:\n%s", stdout)
		}
		return nil
	})
}

func TestRefusals(t *testing.T) {
	c := newCluster(t, 3, "--unsafe-no-fsync").start()
	ctx := t.Context()
	for _, user := range []string{"root", "tenant"} {
		must(t, errorOf(c.client.UserAdd(ctx, user, "secret")))
		must(t, errorOf(c.client.RoleAdd(ctx, user)))
		must(t, errorOf(c.client.UserGrantRole(ctx, user, user)))
	}
	must(t, errorOf(c.client.RoleGrantPermission(ctx, "tenant", "/t/", "/t0", clientv3.PermissionType(clientv3.PermReadWrite))))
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
	expect("--top=10001", 2, "from 0 to 10000")

	must(t, c.Nodes[1].Pause())
	must(t, c.Nodes[2].Pause())
	expect("--command-timeout=2s", 1, "needs a quorum")
	must(t, c.Nodes[1].Resume())
	must(t, c.Nodes[2].Resume())

	eventually(t, func() error { return errorOf(c.client.Put(ctx, "k", "")) })
	must(t, errorOf(c.client.AuthEnable(ctx)))
	expect("/t/", 1, "pass --user")
	expect("/t/ --user=tenant:secret", 1, "needs the root role")
	if got := parse[report](t, c.run("usage", "--user=root:secret", "-o", "json")); got.Total.Keys != 1 {
		t.Errorf("as root: %v", got)
	}
}
