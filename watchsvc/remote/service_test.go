package remote

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/internal/testonly/mutant"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/watchsvc"
)

// reshape adds a revision that splits, merges or moves the region of a key. The first store remains a peer.
func (c *cluster) reshape(rng *rand.Rand, key []byte) {
	r := c.put()
	if i := r.find(key); rng.IntN(2) == 0 && r.regions[i].CanSplit(key) {
		left, right := r.regions[i].Split(key, pdpb.RegionID(c.Current()), 1, 1)
		r.regions = slices.Replace(r.regions, i, i+1, left, right)
	} else if i > 0 && rng.IntN(3) > 0 {
		r.regions = slices.Replace(r.regions, i-1, i+1, r.regions[i-1].Merge(&r.regions[i], pdpb.RegionID(c.Current()), 1))
	} else {
		r.regions[i].Epoch++
		r.regions[i].Peers = []pdpb.Peer{{Store: 1}, {Store: raftid.StoreID(2 + rng.IntN(len(c.stores)-1))}}
	}
}

// churn has replicas arrive, lag, split, merge and leave while directories lag independently. The first
// store keeps every region, so that the history is always somewhere.
func churn(seed uint64) error {
	rng := rand.New(rand.NewPCG(seed, 0))
	cfg := Config{PageBytes: 200, FilterEvents: 1}
	c := newClusterOf(3, cfg, watchsvc.Options{WindowBytes: 1 << (10 + rng.IntN(8))})
	anyKey := func() []byte { return []byte{keys[rng.IntN(len(keys))]} }
	recent := func() mvcc.Revision { return max(1, c.Current()-mvcc.Revision(rng.IntN(12))) }
	remove := func(s *store) {
		if s != c.stores[0] && len(s.replicas) > 0 {
			s.remove(s.replicas[rng.IntN(len(s.replicas))])
		}
	}
	c.onRead = func(s *store) {
		if rng.IntN(100) == 0 {
			remove(s)
		}
	}
	c.onSleep = func() {
		c.stores[rng.IntN(3)].catchUp()
		c.run(time.Millisecond)
	}
	var watches []*watch
	for range 600 {
		switch s, x := c.stores[rng.IntN(3)], rng.IntN(100); {
		case x < 10:
			order := rng.Perm(len(keys))
			c.put(keys[order[0]], keys[order[1]], keys[order[2]])
		case x < 13:
			c.reshape(rng, anyKey())
		case x < 18 && s != c.stores[0]:
			rev := recent()
			s.install(c.log[rev].regions[c.log[rev].find(anyKey())], rev)
		case x < 20:
			remove(s)
		case x < 26:
			s.directory = max(s.directory, recent())
			s.service.DirectoryChanged()
		case x < 29:
			span := mvcc.Key(anyKey())
			if rng.IntN(4) == 0 {
				span.End = nil
			}
			watches = append(watches, s.watch(span, recent()))
		case x < 31 && len(watches) > 0:
			watches[0].stream.Close()
			watches = watches[1:]
		case x < 38 && len(watches) > 0:
			if err := watches[rng.IntN(len(watches))].read(); err != nil {
				return err
			}
		case x < 40:
			repair := s.breakStream()
			c.run(time.Duration(rng.IntN(3)) * 10 * time.Millisecond)
			repair()
		case x < 72:
			for _, r := range slices.Clone(s.replicas) {
				s.apply(r, s == c.stores[0] || rng.IntN(3) > 0)
			}
		default:
			c.run(10 * time.Millisecond)
		}
	}
	c.onRead = func(*store) {}
	for _, s := range c.stores {
		s.catchUp()
	}
	c.run(3 * time.Second)
	for _, w := range watches {
		if err := w.readAll(); err != nil {
			return err
		}
	}
	return nil
}

const churnSeeds = 200

func TestSourcesChange(t *testing.T) {
	for seed := range uint64(churnSeeds) {
		if err := churn(seed); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestMutantsAreDetected(t *testing.T) {
	for _, name := range []string{"noreset", "dropcursor", "unownedhistory", "historynorecheck"} {
		t.Run(name, func(t *testing.T) {
			mutant.Set(t, name)
			for seed := range uint64(churnSeeds) {
				if errors.Is(churn(seed), errWrongResult) {
					return
				}
			}
			t.Error("not detected")
		})
	}
}

// watchRemotely starts a watch on the store without a replica. It also returns the store that feeds
// the watch and the other one.
func watchRemotely() (w *watch, source, spare *store) {
	c := newCluster(Config{}, 0)
	w = c.stores[2].watch(mvcc.Span{}, 1)
	c.run(time.Second)
	id := w.service.sourceOf(nil)
	return w, c.stores[id-1], c.stores[2-id]
}

func (w *watch) expect(t *testing.T, within time.Duration, source *store) {
	t.Helper()
	w.run(within)
	if err := w.readAll(); err != nil {
		t.Fatal(err)
	}
	if got, want := w.service.sourceOf(nil), source.service.cfg.Self; got != want {
		t.Fatalf("the source is store %v, want %v", got, want)
	}
}

func TestFailOver(t *testing.T) {
	for name, tc := range map[string]struct {
		fault  func(*store)
		within time.Duration
	}{
		"silent":  {func(s *store) { s.silent = true }, pollUrgent + pollSlack},
		"lagging": {func(*store) {}, lagMax + 2*pollUrgent},
		"removed": {func(s *store) { s.remove(s.replicas[0]) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			w, source, spare := watchRemotely()
			tc.fault(source)
			w.put('a')
			spare.catchUp()
			w.expect(t, tc.within+3*pollRetry, spare)
		})
	}
}

func TestSlowSourcesAreNoLossOfLeader(t *testing.T) {
	w, source, spare := watchRemotely()
	source.silent, spare.silent = true, true
	for end := w.now + unreachableAfter; w.now < end; w.run(pollRetry) {
		if !w.service.segments[0].Led() {
			t.Fatalf("at %v, the region counts as having no leader", w.now)
		}
	}
	w.run(unreachableAfter)
	if w.service.segments[0].Led() {
		t.Error("a region that cannot be reached counts as having a leader for ever")
	}
}

// An idle region's new source has no event to send, and must still say that there is a leader.
func TestRegionWithoutQuorumIsLedAgainAfterFailOver(t *testing.T) {
	w, source, spare := watchRemotely()
	source.down, spare.silent = true, true // there are two voters
	for end := w.now + 2*pollIdle + pollSlack; w.service.segments[0].Led(); w.run(pollRetry) {
		if w.now >= end {
			t.Fatal("a region without a quorum counts as having a leader")
		}
	}
	spare.silent = false
	w.expect(t, pollUrgent+3*pollRetry, spare)
	if !w.service.segments[0].Led() {
		t.Error("the region still counts as having no leader")
	}
}

func TestVotersThatReturnAreNoLossOfLeader(t *testing.T) {
	w, source, spare := watchRemotely()
	led := w.service.segments[0].Led
	source.silent, spare.silent = true, true
	outage := func(length time.Duration) {
		t.Helper()
		source.down = true // there are two voters
		w.run(length)
		if led() {
			t.Fatal("a region without a quorum counts as having a leader")
		}
		source.down = false
		w.run(2 * pollRetry)
	}
	outage(2*pollIdle + 8*pollSlack)
	if !led() {
		t.Error("the voters are back, and the region still counts as having no leader")
	}
	outage(2 * unreachableAfter)
	if led() {
		t.Error("the voters' return hides that the region cannot be reached")
	}
}

// No poll fails in an outage that is shorter than an idle poll, and the next one must still not wait for an event.
func TestVotersThatReturnWithoutALeader(t *testing.T) {
	w, source, spare := watchRemotely()
	source.down, spare.down = true, true
	w.run(idleStep + pollRetry)
	if w.service.segments[0].Led() {
		t.Fatal("a region without voters counts as having a leader")
	}
	source.replicas[0].leaderless, spare.replicas[0].leaderless = true, true
	source.down, spare.down = false, false
	w.run(pollUrgent + 3*pollRetry)
	if w.service.segments[0].Led() {
		t.Error("the voters' return hides that they have no leader")
	}
}

func TestBriefLagKeepsSource(t *testing.T) {
	w, source, spare := watchRemotely()
	w.put('a')
	spare.catchUp()
	w.run(lagMax * 3 / 4)
	source.catchUp()
	w.expect(t, 2*lagMax, source)
}

func TestNewReplicaTakesOverAfterCatchingUp(t *testing.T) {
	w, source, _ := watchRemotely()
	for i := range 6 {
		if i == 3 {
			w.install(w.Regions()[0], 2)
		}
		w.put('a')
		source.catchUp()
		w.expect(t, pollRetry, source)
	}
	w.put('a')
	w.catchUp()
	w.expect(t, pollRetry, w.store)
}

func TestPreviousValues(t *testing.T) {
	const count, floor = 200, 50
	w, source, _ := watchRemotely()
	var lookups []watchsvc.Lookup
	for i := range count {
		v := w.put(keys[i%len(keys)]).events[0]
		lookups = append(lookups, watchsvc.Lookup{Key: v.Key, At: v.Mod})
	}
	source.catchUp()
	source.replicas[0].Floor = floor
	if err := w.hub.Lookup(t.Context(), lookups); err != nil {
		t.Fatal(err)
	}
	for _, l := range lookups {
		if l.Found != (l.At >= floor) || l.Found && l.Version.Mod != l.At {
			t.Fatalf("lookup %v with floor %d", l, floor)
		}
	}
	if want := (map[uint8]int{rpcid.WatchLookup: 1}); !maps.Equal(w.calls, want) {
		t.Errorf("calls by method are %v, want %v", w.calls, want)
	}
}

func TestHistoryUnavailable(t *testing.T) {
	w, _, _ := watchRemotely()
	w.put('a') // no replica applies it
	if err := w.service.History.GetAll(t.Context(), []watchsvc.Lookup{{Key: []byte("a"), At: 2}}); !errors.Is(err, errUnavailable) {
		t.Fatalf("got %v, want %v", err, errUnavailable)
	}
}

func TestPollsAreBoundedAndAnswered(t *testing.T) {
	c := newCluster(Config{}, 0)
	req := pollRequest{wait: time.Second, regions: []cursor{{region: 1, epoch: 1, after: 1}}}
	payload, err := c.stores[0].service.encodePoll(&poll{request: req}, 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	answered, refused := 0, 0
	for range 2 {
		for range pollsMax + 1 {
			c.stores[0].service.Server.ServePoll(t.Context(), payload, func(_ []byte, err error) {
				if err == nil {
					answered++
				} else if errors.Is(err, regionpb.ErrorOf(regionpb.TooManyRequests)) {
					refused++
				}
			})
		}
		c.run(2 * req.wait)
	}
	if answered != 2*pollsMax || refused != 2 {
		t.Fatalf("%d polls were answered and %d refused", answered, refused)
	}
}
