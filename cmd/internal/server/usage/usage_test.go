package usage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"sort"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/rpc/peercall/peercalltest"
	"braid/cmd/internal/server/usage/usagepb"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

const stores, patience = 4, 7 * time.Second

type version struct {
	key  string
	mod  mvcc.Revision
	size int64
	live bool
}

// world is a cluster whose stores see only the versions of the regions that they hold.
type world struct {
	*peercalltest.Cluster
	services map[raftid.StoreID]*Service
	versions []version // in the engine's order
	refusing map[raftid.StoreID]bool
	lagging  map[raftid.StoreID]bool
	onRead   func() // during each page

	mu      sync.Mutex
	regions []pdpb.Descriptor
	earlier [][]pdpb.Descriptor // the directories before regions, oldest first
	pages   map[raftid.StoreID]int
}

func newWorld(t *testing.T, versions []version, starts ...string) *world {
	w := &world{
		Cluster: peercalltest.New(t, stores), services: map[raftid.StoreID]*Service{}, versions: versions,
		refusing: map[raftid.StoreID]bool{}, lagging: map[raftid.StoreID]bool{}, pages: map[raftid.StoreID]int{}, onRead: func() {},
	}
	w.place(0, starts)
	for id, e := range w.Endpoints {
		e.Network = network{e.Network, w}
		w.services[id] = New(Config{
			Peers: e, NameOf: func(id raftid.StoreID) string { return fmt.Sprint("n", uint64(id)) }, Patience: patience, Regions: w.directory,
			ReadPoint: func(context.Context) (pdpb.ReadPoint, error) { return pdpb.ReadPoint{Cut: 9}, nil },
			Replica:   func(region pdpb.RegionID) (Replica, bool) { return w.replicaOf(id, region), true },
			Sizes: func(span mvcc.Span, from mvcc.Revision, _ bool, fn func(*mvcc.Version, int64, bool) bool) error {
				return w.sizes(id, span, from, fn)
			},
		})
	}
	return w
}

// place gives region i+1 the stores shift+i and shift+i+1, counted from zero.
func (w *world) place(shift int, starts []string) {
	var regions []pdpb.Descriptor
	for i, start := range append([]string{""}, starts...) {
		d := pdpb.Descriptor{ID: pdpb.RegionID(i + 1), Span: mvcc.Span{Start: []byte(start)}}
		if i < len(starts) {
			d.Span.End = []byte(starts[i])
		}
		d.Peers = []pdpb.Peer{{Store: raftid.StoreID((shift+i)%stores + 1)}, {Store: raftid.StoreID((shift+i+1)%stores + 1)}}
		regions = append(regions, d)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.earlier, w.regions = append(w.earlier, w.regions), regions
}

func (w *world) directory() []pdpb.Descriptor {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.regions
}

func (w *world) sizes(store raftid.StoreID, span mvcc.Span, from mvcc.Revision, fn func(*mvcc.Version, int64, bool) bool) error {
	w.onRead()
	w.mu.Lock()
	w.pages[store]++
	w.mu.Unlock()
	regions := w.directory()
	if !slices.ContainsFunc(regions, func(d pdpb.Descriptor) bool { return holds(d, store, span) }) {
		return nil // discarded
	}
	var v mvcc.Version
	for _, x := range w.versions[sort.Search(len(w.versions), func(i int) bool {
		x := w.versions[i]
		return x.key > string(span.Start) || x.key == string(span.Start) && (from == 0 || x.mod <= from)
	}):] {
		if v.Key, v.Mod = append(v.Key[:0], x.key...), x.mod; !span.Contains(v.Key) || !fn(&v, x.size, x.live) {
			break
		}
	}
	return nil
}

func holds(d pdpb.Descriptor, store raftid.StoreID, span mvcc.Span) bool {
	return d.Span.Covers(span) && slices.ContainsFunc(d.Peers, func(p pdpb.Peer) bool { return p.Store == store })
}

type replica struct {
	*world
	store  raftid.StoreID
	region pdpb.RegionID
	since  int // the number of earlier directories when it was looked up
}

func (w *world) replicaOf(store raftid.StoreID, region pdpb.RegionID) replica {
	w.mu.Lock()
	defer w.mu.Unlock()
	return replica{w, store, region, len(w.earlier)}
}

func (r replica) AwaitCut(ctx context.Context, cut pdpb.Cut) error {
	if r.lagging[r.store] && cut > 0 {
		<-ctx.Done()
	}
	return ctx.Err()
}

// Owns never regains a span, like a real replica: a region that returns to a store gets a new one.
func (r replica) Owns(span mvcc.Span) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	lacks := func(regions []pdpb.Descriptor) bool {
		return int(r.region) > len(regions) || !holds(regions[r.region-1], r.store, span)
	}
	return !lacks(r.regions) && !slices.ContainsFunc(r.earlier[r.since:], lacks)
}

type network struct {
	peercall.Network
	w *world
}

func (n network) Call(ctx context.Context, to raftid.StoreID, m transport.Method, payload []byte) ([]byte, error) {
	if n.w.refusing[to] {
		return nil, &transport.CallError{Err: transport.ErrRefused}
	}
	return n.Network.Call(ctx, to, m, payload)
}

func (w *world) scan(t *testing.T, q Query) *usagepb.Report {
	t.Helper()
	r, err := w.services[1].Scan(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func randomKey(rng *rand.Rand) string {
	var key string
	for range 1 + rng.IntN(7) {
		key += []string{"/", "/", "a", "b", "0", "\x00", "\xff", "."}[rng.IntN(8)]
	}
	return key
}

// randomVersions includes a key whose history fills several pages.
func randomVersions(rng *rand.Rand) (versions []version) {
	counts := map[string]int{"/a/hot": 3 * pageUnits}
	for range 3000 {
		counts[randomKey(rng)] += 1 + rng.IntN(3)
	}
	for _, key := range slices.Sorted(maps.Keys(counts)) {
		for mod := counts[key]; mod > 0; mod-- {
			versions = append(versions, version{key, mvcc.Revision(mod), 40 + rng.Int64N(3), mod == counts[key] && rng.IntN(4) > 0})
		}
	}
	return versions
}

func describe(r *usagepb.Report) string {
	var b strings.Builder
	for _, row := range slices.Concat(r.Children, []*usagepb.Row{r.Rest, r.Total}) {
		fmt.Fprintf(&b, "%q %t: %d keys, %d+%d bytes\n", row.Prefix, row.SingleKey, row.Keys, row.LiveBytes, row.HistoryBytes)
	}
	return b.String() + fmt.Sprint(r.RestChildren, " more, direct ", r.DirectBytes)
}

func expected(versions []version, q Query) *usagepb.Report {
	rows := map[string]*usagepb.Row{}
	r := &usagepb.Report{Rest: &usagepb.Row{}, Total: &usagepb.Row{Prefix: q.Prefix}}
	for _, v := range versions {
		if !strings.HasPrefix(v.key, string(q.Prefix)) || q.LiveOnly && !v.live ||
			slices.ContainsFunc(q.Exclude, func(p []byte) bool { return strings.HasPrefix(v.key, string(p)) }) {
			continue
		}
		end, slashes := len(q.Prefix), 0
		for ; slashes < q.Depth && end < len(v.key); end++ {
			if v.key[end] == '/' && end > 0 {
				slashes++
			}
		}
		if rows[v.key[:end]] == nil {
			rows[v.key[:end]] = &usagepb.Row{Prefix: []byte(v.key[:end]), SingleKey: slashes < q.Depth}
		}
		if v.live && slashes < q.Depth {
			r.DirectBytes += v.size
		}
		for _, row := range []*usagepb.Row{rows[v.key[:end]], r.Total} {
			if v.live {
				row.Keys, row.LiveBytes = row.Keys+1, row.LiveBytes+v.size
			} else {
				row.HistoryBytes += v.size
			}
		}
	}
	for i, row := range slices.SortedFunc(maps.Values(rows), func(a, b *usagepb.Row) int {
		first := map[usagepb.Order]int64{usagepb.Order_KEYS: b.Keys - a.Keys, usagepb.Order_HISTORY: b.HistoryBytes - a.HistoryBytes}[q.Order]
		return cmp.Or(int(first), int(b.LiveBytes+b.HistoryBytes-a.LiveBytes-a.HistoryBytes), bytes.Compare(a.Prefix, b.Prefix))
	}) {
		if i < q.Top {
			r.Children = append(r.Children, row)
		} else {
			add(r.Rest, row)
			r.RestChildren++
		}
	}
	return r
}

func expect(t *testing.T, got *usagepb.Report, versions []version, q Query) {
	t.Helper()
	if got, want := describe(got), describe(expected(versions, q)); got != want {
		t.Fatalf("%q, depth %d, top %d: got\n%.1000s\nwant\n%.1000s", q.Prefix, q.Depth, q.Top, got, want)
	}
}

func TestExactWhileRegionsChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 1))
		w := newWorld(t, randomVersions(rng))
		var changing sync.Mutex
		changes := rand.New(rand.NewPCG(2, 2))
		w.onRead = func() {
			changing.Lock()
			defer changing.Unlock()
			if starts := []string{randomKey(changes), randomKey(changes), randomKey(changes), "/a/hot"}[:changes.IntN(5)]; changes.IntN(3) == 0 {
				slices.Sort(starts)
				w.place(changes.IntN(stores), slices.Compact(starts))
			}
		}
		for i := range 40 {
			q := Query{Prefix: []byte([]string{"", "/", "/a", "\xff", "\x00", "b/", "none"}[i%7]), Depth: i % 4, Top: []int{0, 1, 5, 200, TopMax}[i%5], LiveOnly: i%3 == 0}
			for _, tail := range []string{"\x00", "/", "0", "b/", "\xff"}[:i%6] {
				q.Exclude = append(q.Exclude, []byte(string(q.Prefix)+tail))
			}
			r := w.scan(t, q)
			if expect(t, r, w.versions, q); len(r.Missing) > 0 {
				t.Fatal(r.Missing)
			}
		}
	})
}

func TestLongNamesAreCut(t *testing.T) {
	long := strings.Repeat("k", nameMax)
	w := newWorld(t, []version{{long[1:], 1, 5, true}, {long + "a", 1, 3, true}, {long + "b/c", 1, 4, true}})
	want := fmt.Sprintf("%q false: 2 keys, 7+0 bytes\n%q true: 1 keys, 5+0 bytes\n", long, long[1:])
	if got := describe(w.scan(t, Query{Depth: 1, Top: 2})); !strings.HasPrefix(got, want) {
		t.Error(got)
	}
}

func TestFailingReplicas(t *testing.T) {
	versions, q := randomVersions(rand.New(rand.NewPCG(3, 3))), Query{Depth: 1, Top: 9}
	for name, tc := range map[string]struct {
		set     func(*world) map[raftid.StoreID]bool
		missing string
	}{
		"down":     {func(w *world) map[raftid.StoreID]bool { return w.Down }, "no replica is up"},
		"refusing": {func(w *world) map[raftid.StoreID]bool { return w.refusing }, transport.ErrRefused.Error()},
		"lagging":  {func(w *world) map[raftid.StoreID]bool { return w.lagging }, "deadline exceeded"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, versions, "0", "a", "b") // stores 2 and 3 hold ["0", "a")
				tc.set(w)[2] = true
				expect(t, w.scan(t, q), versions, q)

				tc.set(w)[3] = true
				r := w.scan(t, q)
				expect(t, r, slices.DeleteFunc(slices.Clone(versions), func(v version) bool { return v.key >= "0" && v.key < "a" }), q)
				if m := r.Missing; len(m) != 1 || string(m[0].Start) != "0" || string(m[0].End) != "a" || !strings.Contains(m[0].Error, tc.missing) {
					t.Errorf("missing: %v", m)
				}
			})
		})
	}
}

// flat returns keys that are each a child of "/".
func flat(n int) (versions []version) {
	for i := range n {
		versions = append(versions, version{fmt.Sprintf("/%07d", i), 1, 40 + int64(i*7919%1000), true})
	}
	return versions
}

func TestMemoryDoesNotGrowWithChildren(t *testing.T) {
	const children = 200_000
	w := newWorld(t, flat(children))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	r := w.scan(t, Query{Prefix: []byte("/"), Depth: 1, Top: 10})
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; r.RestChildren != children-10 || allocated > 16*children {
		t.Errorf("%d more children, %d bytes allocated", r.RestChildren, allocated)
	}
}

func TestPacing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const page = 10 * time.Millisecond
		w := newWorld(t, flat(4), "/0000001", "/0000002", "/0000003")
		w.onRead = func() { time.Sleep(page) }
		began := time.Now()
		if w.scan(t, Query{Share: 0.1}); time.Since(began) != 4*10*page {
			t.Errorf("four pages at a tenth of a core took %v", time.Since(began))
		}

		ctx, cancel := context.WithTimeout(t.Context(), page/2)
		defer cancel()
		clear(w.pages)
		_, err := w.services[1].Scan(ctx, Query{Share: 0.1})
		time.Sleep(time.Minute)
		w.mu.Lock()
		defer w.mu.Unlock()
		if !errors.Is(err, context.DeadlineExceeded) || fmt.Sprint(slices.Collect(maps.Values(w.pages))) != "[1]" {
			t.Errorf("a cancelled scan returned %v after the pages %v", err, w.pages)
		}
	})
}

func TestRegionsAreSpreadOverReplicas(t *testing.T) {
	w := newWorld(t, flat(2), "/0000001")
	w.regions[1].Peers = w.regions[0].Peers
	var both sync.WaitGroup // a store reads one page at a time, so the two can meet only on different stores
	both.Add(2)
	w.onRead = func() { both.Done(); both.Wait() }
	if r := w.scan(t, Query{}); r.Total.Keys != 2 {
		t.Error(r)
	}
}

func TestOrdersBySize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		versions := randomVersions(rand.New(rand.NewPCG(1, 1)))
		w := newWorld(t, versions, "/a/", "a", "b/")
		for _, order := range []usagepb.Order{usagepb.Order_KEYS, usagepb.Order_HISTORY} {
			q := Query{Depth: 2, Top: 7, Order: order}
			expect(t, w.scan(t, q), versions, q)
		}
	})
}

func TestOrderByRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var versions []version
		for i := range 20 {
			versions = append(versions, version{fmt.Sprintf("/t/%02d/k", i), 1, 100 + int64(i), true})
		}
		w := newWorld(t, versions, "/t/10")
		go func() {
			time.Sleep(observation / 2)
			for key, count := range map[string]int{"/t/05/k": 2, "/t/absent": 3, "/t/12/k": 4} {
				for range count {
					w.services[2].Observe([]byte(key), false, 0)
				}
			}
		}()
		r := w.scan(t, Query{Prefix: []byte("/t/"), Depth: 1, Top: 4, Order: usagepb.Order_REQUESTS, Rates: true})
		var got []string
		for _, child := range r.Children {
			got = append(got, fmt.Sprintf("%s %d %.0f", child.Prefix, child.LiveBytes, child.Reads))
		}
		want := []string{"/t/12/ 112 4", "/t/absent 0 3", "/t/05/ 105 2", "/t/19/ 119 0"}
		if !slices.Equal(got, want) || r.RestChildren != 17 || r.Total.Keys != 20 || r.Order != usagepb.Order_REQUESTS {
			t.Errorf("got %q in %v, want %q", got, r, want)
		}
	})
}

// Two huge lists outrank many small requests, and count even if they miss the first second.
func TestOrderByUnits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, []version{{"/t/big/k", 1, 900, true}, {"/t/chatty/k", 1, 50, true}, {"/t/lister/k", 1, 40, true}})
		go func() {
			time.Sleep(observation / 2)
			for range 100 {
				w.services[1].Observe([]byte("/t/chatty/k"), false, 0)
				w.services[1].ObserveUnits([]byte("/t/chatty/k"), 1)
			}
			time.Sleep(2 * observation)
			w.services[1].ObserveUnits([]byte("/t/lister/"), 1000)
			w.services[2].ObserveUnits([]byte("/t/lister/"), 1000)
		}()
		r := w.scan(t, Query{Prefix: []byte("/t/"), Depth: 1, Top: 2, Order: usagepb.Order_UNITS, Rates: true, Observe: 3500 * time.Millisecond})
		var got []string
		for _, child := range r.Children {
			got = append(got, fmt.Sprintf("%s %d %.0f %.0f", child.Prefix, child.LiveBytes, child.Reads, child.Units))
		}
		want := []string{"/t/lister/ 40 0 500", "/t/chatty/ 50 25 25"}
		if !slices.Equal(got, want) || r.Total.Units != 525 || r.Order != usagepb.Order_UNITS || !r.HasUnits {
			t.Errorf("got %q in %v, want %q", got, r, want)
		}
	})
}

// slowPacer makes each turn wait for longer than a range may fail, and refuses after some.
type slowPacer struct {
	turns int
	bytes int64
}

func (p *slowPacer) Await(context.Context) error {
	time.Sleep(2 * patience)
	p.turns--
	if p.turns < 0 {
		return os.ErrPermission
	}
	return nil
}

func (p *slowPacer) Charge(bytes int64) { p.bytes += bytes }

func TestPacedScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, []version{{"/t/a", 2, 9, true}, {"/t/a", 1, 9, false}, {"/t/z", 1, 9, true}}, "/t/m")
		pacer, told, silence := &slowPacer{turns: 3}, time.Now(), time.Duration(0)
		q := Query{Prefix: []byte("/t/"), Pacer: pacer, Progress: func(*usagepb.Report) {
			silence, told = max(silence, time.Since(told)), time.Now()
		}}
		r := w.scan(t, q)
		if r.Total.Keys != 2 || len(r.Missing) > 0 || pacer.turns != 0 || pacer.bytes != 3*pageUnitBytes || silence == 0 || silence > 2*progressEvery {
			t.Errorf("got %v with %+v, and no progress for %v", r, pacer, silence)
		}
		pacer.turns = 2
		if r, err := w.services[1].Scan(t.Context(), q); !errors.Is(err, os.ErrPermission) {
			t.Errorf("with a refused page: %v, %v", r, err)
		}
	})
}

func TestRates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, []version{{"/t/big/k", 1, 900, true}, {"/t/small/k", 1, 40, true}})
		w.refusing[4] = true
		w.services[1].Observe([]byte("/t/big/before"), true, 0)
		go func() {
			time.Sleep(observation / 2)
			w.services[1].Observe([]byte("/t/big/k"), true, time.Second)
			w.services[2].Observe([]byte("/t/big/other"), false, 0)
			w.services[2].Observe([]byte("/u/elsewhere"), false, 0)
			for range 5 {
				w.services[3].Observe([]byte("/t/small/k"), true, 0)
			}
			for i := range 3 * observedMax {
				w.services[3].Observe(fmt.Append(nil, "/t/", i), false, 0)
			}
			w.services[3].mu.Lock()
			defer w.services[3].mu.Unlock()
			for _, seen := range w.services[3].watchers {
				if len(seen) > observedMax+1 {
					t.Errorf("%d children are observed", len(seen))
				}
			}
		}()
		r := w.scan(t, Query{Prefix: []byte("/t/"), Depth: 1, Top: 1, Rates: true})
		big := r.Children[0]
		got := fmt.Sprintln(big.Reads, big.Writes, big.WaitSeconds, r.Total.Reads, r.Total.Writes, string(r.Busiest.Prefix), r.Unobserved)
		if want := fmt.Sprintln(1, 1, 1, 3*observedMax+1, 6, "/t/small/", []string{"n4"}); got != want {
			t.Errorf("got %swant %s", got, want)
		}
		if w.services[1].active.Load() {
			t.Error("the gateway is still observed")
		}
	})
}
