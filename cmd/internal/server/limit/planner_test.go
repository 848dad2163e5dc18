package limit

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/usage"
	"braid/cmd/internal/server/usage/usagepb"
)

// world is a planner with a store in a map.
type world struct {
	t *testing.T
	planner
	limits  []*limitpb.Limit
	keys    map[string]int64 // sizes
	counted map[string]int64
	writes  int64
	missing string // a prefix that cannot be read
	scanned []string
}

func newWorld(t *testing.T, limits ...*limitpb.Limit) *world {
	return &world{t: t, limits: limits, keys: map[string]int64{}, counted: map[string]int64{}}
}

func sized(pattern string, size int64) *limitpb.Limit {
	return &limitpb.Limit{Pattern: pattern, Values: &limitpb.Values{Size: size}}
}

func (w *world) put(key string, size int64) {
	w.keys[key], w.writes = size, w.writes+1
	if l, prefix := modelMatch(w.limits, key, (*limitpb.Values).GetSize); l != nil {
		w.counted[strconv.Quote(prefix)] += size
	}
}

func (w *world) delete(prefix string) {
	maps.DeleteFunc(w.keys, func(key string, _ int64) bool { return strings.HasPrefix(key, prefix) })
	w.writes++
}

func (w *world) read(q usage.Query) (*usagepb.Report, error) {
	r := &usagepb.Report{Total: &usagepb.Row{}}
	for key, size := range w.keys {
		rest, ok := strings.CutPrefix(key, string(q.Prefix))
		if !ok || slices.ContainsFunc(q.Exclude, func(p []byte) bool { return bytes.HasPrefix([]byte(key), p) }) {
			continue
		}
		if w.missing != "" && strings.HasPrefix(key, w.missing) {
			r.Missing = append(r.Missing, &usagepb.Range{})
			continue
		}
		r.Total.Keys, r.Total.LiveBytes = r.Total.Keys+1, r.Total.LiveBytes+size
		if q.Depth == 0 {
			continue
		}
		skip := 1 - min(len(q.Prefix), 1) // a leading slash ends no segment
		if i := strings.IndexByte(rest[skip:], '/'); i < 0 {
			r.DirectBytes += size
			r.Children = append(r.Children, &usagepb.Row{Prefix: []byte(key), LiveBytes: size, SingleKey: true})
		} else {
			r.Children = append(r.Children, &usagepb.Row{Prefix: []byte(key[:len(q.Prefix)+skip+i+1]), LiveBytes: size})
		}
	}
	return r, nil
}

func (w *world) begin(lost bool) {
	if w.setLimits(w.limits); lost {
		clear(w.counted)
	}
	w.advance(w.writes, []*limitpb.Counters{{Put: w.counted}}, lost)
	clear(w.counted)
}

func (w *world) measured(s scan) *measurement {
	m := &measurement{sizes: map[string]int64{}}
	w.scanned = append(w.scanned, s.prefix)
	if err := s.measure(s.prefix, w.read, m); err != nil {
		w.t.Fatal(err)
	}
	return m
}

// step runs a round with all scans that are due in some lanes, by default in all.
func (w *world) step(lost bool, lanes ...lane) (scans int) {
	if w.begin(lost); lanes == nil {
		lanes = []lane{filling, full, retry, routine}
	}
	for _, l := range lanes {
		for s, ok := w.next(l); ok; s, ok = w.next(l) {
			w.finish(s, w.measured(s))
			scans++
		}
	}
	return scans
}

// full returns the prefixes that the planner has declared full, and those that are, each with its pattern.
func (w *world) full() (declared, actual []string) {
	for pattern, q := range w.quotas {
		for prefix := range q.usage().Full {
			declared = append(declared, pattern+prefix)
		}
	}
	sizes := map[string]int64{}
	for key, size := range w.keys {
		if l, prefix := modelMatch(w.limits, key, (*limitpb.Values).GetSize); l != nil {
			name := l.Pattern + strconv.Quote(prefix)
			if sizes[name] += size; sizes[name] >= l.Values.Size {
				actual = append(actual, name)
			}
		}
	}
	slices.Sort(declared)
	slices.Sort(actual)
	return declared, slices.Compact(actual)
}

func TestEachRoundFindsExactlyTheFullPrefixes(t *testing.T) {
	fulls := 0
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 1))
		w := newWorld(t, randomLimits(r, 8)...)
		for round := range 60 {
			for range r.IntN(6) {
				w.put(randomKey(r), 1+r.Int64N(500))
			}
			switch r.IntN(25) {
			case 0:
				w.limits = randomLimits(r, 8)
			case 1:
				w.limits = w.limits[min(1, len(w.limits)):]
			case 2:
				w.planner = planner{} // a new leader
			case 3, 4:
				w.delete(randomPath(r, 1+r.IntN(2)))
			}
			w.step(r.IntN(15) == 0)
			declared, actual := w.full()
			if fulls += len(actual); !slices.Equal(declared, actual) {
				t.Fatalf("seed %d, round %d: declared %v, want %v", seed, round, declared, actual)
			}
		}
		if n := w.step(false) + w.step(false); n > 0 {
			t.Fatalf("seed %d: %d scans of an idle cluster", seed, n)
		}
	}
	if fulls == 0 {
		t.Error("no prefix was ever full")
	}
}

func TestPutsDuringAScanCount(t *testing.T) {
	w := newWorld(t, sized("/a/", 100))
	w.begin(false)
	slow, _ := w.next(routine)
	empty := w.measured(slow)
	w.put("/a/1", 60)
	w.step(false, routine)
	w.finish(slow, empty)
	w.put("/a/2", 60)
	w.step(false, filling)
	if declared, _ := w.full(); len(declared) != 1 {
		t.Error("the puts during the scan were forgotten")
	}
}

func TestASlowScanDelaysAndUndoesNothing(t *testing.T) {
	w := newWorld(t, sized("/a/", 100))
	w.begin(false)
	slow, _ := w.next(routine)
	empty := w.measured(slow)
	w.put("/a/1", 100)
	w.step(false)
	w.finish(slow, empty)
	if declared, _ := w.full(); len(declared) != 1 {
		t.Error("the prefix is not full")
	}
}

func TestUpdatesFarBelowTheQuotaCauseOnlyRoutineScans(t *testing.T) {
	w, scans := newWorld(t, sized("/a/", 1<<20)), 0
	for range 3 * routineRounds {
		w.put("/a/1", 100)
		scans += w.step(false)
	}
	if scans != 4 {
		t.Errorf("%d scans, want one for the first put and one a minute", scans)
	}
}

func TestStatesStandWhileARegionIsMissing(t *testing.T) {
	w := newWorld(t, sized("/*/", 100))
	w.put("/a/1", 100)
	w.step(false)
	w.missing = "/a/"
	for _, key := range []string{"/b/1", "/c/1"} {
		w.put(key, 100)
		w.step(false)
	}
	if declared, actual := w.full(); len(actual) != 3 || !slices.Equal(declared, actual) {
		t.Errorf("declared %v, want %v", declared, actual)
	}
	w.missing = ""
	w.delete("/")
	w.step(false)
	if declared, _ := w.full(); len(declared) != 0 {
		t.Errorf("%v stay full", declared)
	}
}

func (w *world) expectFull(want ...string) {
	w.t.Helper()
	if declared, _ := w.full(); !slices.Equal(declared, want) {
		w.t.Errorf("declared %v, want %v", declared, want)
	}
}

func TestAChildIsScannedAloneAndByItsOwnPuts(t *testing.T) {
	w := newWorld(t, sized("/*/", 1000))
	w.put("/nearly/1", 999)
	w.put("/other/1", 10)
	w.step(false)
	w.scanned = nil
	w.put("/other/1", 10)
	w.step(false)
	w.put("/flood/1", 1000)
	w.step(false)
	w.expectFull(`/*/"/flood/"`)
	w.delete("/flood/")
	w.step(false)
	if w.expectFull(); !slices.Equal(w.scanned, []string{"/flood/", "/flood/"}) {
		t.Errorf("scanned %q", w.scanned)
	}
}

func TestTheFastestGrowthGoesFirst(t *testing.T) {
	w := newWorld(t, sized("/*/", 1000))
	for prefix, n := range map[string]int64{"/a/": 5, "/b/": 900, "/c/": 50} {
		w.put(prefix+"1", n)
	}
	if w.step(false, filling); !slices.Equal(w.scanned, []string{"/b/", "/c/", "/a/"}) {
		t.Errorf("scanned %q", w.scanned)
	}
}

func TestANearlyFullPrefixRestsBetweenScans(t *testing.T) {
	for took, want := range map[time.Duration]int{time.Millisecond: 60, 200 * time.Millisecond: 20, time.Minute: 15} {
		w, scans := newWorld(t, sized("/a/", 100)), 0
		for range 60 {
			w.put("/a/1", 99)
			w.begin(false)
			if s, ok := w.next(filling); ok {
				m := w.measured(s)
				m.unpaced, scans = took, scans+1
				w.finish(s, m)
			}
		}
		if scans != want {
			t.Errorf("%d scans of %v in 30 s, want %d", scans, took, want)
		}
	}
}

func TestAMissingRegionDelaysNoOtherChild(t *testing.T) {
	w := newWorld(t, sized("/*/", 100))
	w.put("/lost/1", 100)
	w.put("/recovers/1", 100)
	w.step(false)
	w.missing = "/lost/"
	w.writes++
	w.step(true)
	w.scanned = nil
	w.delete("/recovers/")
	w.put("/flood/1", 100)
	w.step(false, filling, full)
	if w.expectFull(`/*/"/flood/"`, `/*/"/lost/"`); slices.Contains(w.scanned, "/lost/") {
		t.Errorf("the workers waited for the missing region: %q", w.scanned)
	}
}

func TestANewLeaderTakesOverTheFullPrefixes(t *testing.T) {
	w := newWorld(t, sized("/*/", 100))
	w.keys["/a/1"] = 100
	if u := w.setLimits(w.limits)[0].Usage; u != nil {
		t.Errorf("the first update replaces what the nodes know with %v", u)
	}
	w.advance(0, []*limitpb.Counters{{Full: map[string]int64{`"/a/"`: 100, `"/emptied/"`: 100, `"/unlimited"`: 100}}}, true)
	if u := w.setLimits(w.limits)[0].Usage; len(u.Full) != 2 || !u.Partial {
		t.Errorf("the second update has %v", u)
	}
	w.step(false, full)
	w.expectFull(`/*/"/a/"`)
}

func TestAReturningNodeDoesNotRefillAPrefix(t *testing.T) {
	w := newWorld(t, sized("/*/", 100))
	w.step(false)
	w.advance(0, []*limitpb.Counters{{Full: map[string]int64{`"/emptied/"`: 100}}}, false)
	w.expectFull()
}

func TestAccountsAreBounded(t *testing.T) {
	w := newWorld(t, sized("/*/", 100))
	w.put("/full/1", 100)
	w.step(false)
	for i := range accountsMax {
		w.counted[fmt.Sprintf(`"/%d/"`, i)] = 1
	}
	w.begin(false)
	w.begin(false)
	if w.expectFull(`/*/"/full/"`); len(w.quotas["/*/"].accounts) != 1 {
		t.Errorf("%d accounts", len(w.quotas["/*/"].accounts))
	}
}

func TestTheAllowanceCountsFromTheLeastSizeSinceThePrefixWasFull(t *testing.T) {
	const name = `"/a/"`
	w := newWorld(t, sized("/a/", 1000))
	expect := func(what string, want int64) {
		t.Helper()
		for range 2 * settleRounds {
			w.writes++
			w.step(false)
		}
		if got := w.quotas["/a/"].usage().Base[name]; got != want {
			t.Errorf("%s: the base is %d, want %d", what, got, want)
		}
	}
	w.put("/a/1", 50_000)
	w.step(false)
	w.put("/a/in-flight", 7000)
	expect("after the overshoot", 57_000)
	w.put("/a/allowed", 500)
	expect("after growth", 57_000)
	w.put("/a/flood", allowanceMin)
	if w.step(false, filling) != 1 {
		t.Error("the end of the allowance waits for the slow scans of full prefixes")
	}
	w.delete("/a/flood")

	w.planner = planner{}
	w.setLimits(w.limits)
	w.advance(w.writes, []*limitpb.Counters{{Full: map[string]int64{name: 57_500}, Base: map[string]int64{name: 57_000}}}, true)
	expect("under a new leader", 57_000)
	w.delete("/a/1")
	expect("after deletions", 7500)
	w.delete("/a/in-flight")
	expect("below the quota", 0)
}
