package placement

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
)

var (
	setsLong     = flag.Bool("sets.long", false, "run every variant of TestSets on 300 stores")
	setsReplicas = flag.Int("sets.per-store", 20, "replicas per store in TestSets")
	setsSeed     = flag.Uint64("sets.seed", 1, "seed of the tests of sets")
)

// setsWorld follows the partners and the copies of a simulated cluster.
type setsWorld struct {
	*world
	replicas, zones int
}

// scatteredWorld has regions of 64 to 192 MiB, each on random stores among the emptiest, as release 0.4 leaves them.
func scatteredWorld(t *testing.T, stores, replicas, zones, perStore int) setsWorld {
	return seededWorld(t, stores, replicas, zones, perStore, *setsSeed)
}

// seededWorld is scatteredWorld for a given seed.
func seededWorld(t *testing.T, stores, replicas, zones, perStore int, seed uint64) setsWorld {
	voters := min(stores, replicas)
	w := setsWorld{newWorld(t, stores, (stores*perStore+voters-1)/voters, simRegion{}), replicas, zones}
	w.rng, w.dir.Cluster.Replicas = rand.New(rand.NewPCG(seed, 0)), replicas
	w.policy.Rest = time.Minute // shorter than the pause between two phases
	clear(w.leaders)
	if zones > 0 {
		w.setZones(zones)
	}
	for i := range raftid.StoreID(stores + 20) {
		w.store(i + 1).CatchingUp = true // saves the search for leadership transfers, which takes most of the time
	}
	held := make([]uint64, stores)
	for i := range w.dir.Regions {
		d := &w.dir.Regions[i]
		size := 64<<20 + w.rng.Uint64N(128<<20)
		w.regions[d.ID].bytes, d.Peers = size, nil
		candidates, inZone := w.rng.Perm(stores), map[int]int{}
		for len(d.Peers) < voters {
			rank := func(store int) int { return inZone[store%max(1, zones)]<<20 + int(held[store]>>27) }
			store := slices.MinFunc(candidates, func(a, b int) int { return rank(a) - rank(b) })
			candidates = slices.DeleteFunc(candidates, func(other int) bool { return other == store })
			held[store] += size
			inZone[store%max(1, zones)]++
			d.Peers = append(d.Peers, pdpb.Peer{Replica: raftid.ReplicaID(len(d.Peers) + 1), Store: raftid.StoreID(store + 1)})
		}
	}
	return w
}

// partnerCounts returns with how many others each store that has a region shares one, in ascending order.
func partnerCounts(regions []pdpb.Descriptor) (counts []int, mean float64) {
	partners := map[raftid.StoreID]map[raftid.StoreID]bool{}
	for _, d := range regions {
		for _, a := range d.Peers {
			if partners[a.Store] == nil {
				partners[a.Store] = map[raftid.StoreID]bool{}
			}
			for _, b := range d.Peers {
				partners[a.Store][b.Store] = true
			}
		}
	}
	for _, others := range partners {
		counts = append(counts, len(others)-1)
		mean += float64(len(others) - 1)
	}
	slices.Sort(counts)
	return counts, mean / float64(len(counts))
}

// outcome is the state after a phase. Bytes are in shares: the mean of the stores that have regions.
type outcome struct {
	partners          float64 // on average
	copied, low, high float64
	took              time.Duration
	copies            int
}

// phase advances until no replica has been copied for longer than the scheduler ever pauses.
func (w setsWorld) phase(name string) (o outcome) {
	w.t.Helper()
	began, copies := w.now, w.copies
	var copied uint64
	for last := began; w.now-last < (retryTicks+refineTicks)*w.policy.Interval; {
		round := w.plan()
		for _, s := range round.Steps {
			if s.Change.Kind == pdpb.AddLearner && s.Group != raftid.PDGroup && s.Leader == w.leaders[s.Group] {
				copied += w.regions[s.Group].bytes
				last, o.took = w.now, w.now-began
			}
		}
		w.carryOut(round)
		if o.took > 3*time.Hour {
			w.t.Fatalf("%s: replicas still move after %v", name, o.took)
		}
	}
	var bytes []float64
	var sum float64
	for _, a := range w.holdings() {
		bytes, sum = append(bytes, a[replicaBytes]), sum+a[replicaBytes]
	}
	share := sum / float64(len(bytes))
	counts, mean := partnerCounts(w.dir.Regions)
	o.partners, o.copies = mean, w.copies-copies
	o.copied, o.low, o.high = float64(copied)/share, slices.Min(bytes)/share-1, slices.Max(bytes)/share-1
	w.t.Logf("%-8s %3d stores: partners %4.1f (median %d, most %d), bytes %+.0f%% to %+.0f%%, copied %.2f shares (%.0f%% of all) in %v",
		name, len(bytes), mean, counts[len(counts)/2], counts[len(counts)-1], 100*o.low, 100*o.high, o.copied, 100*float64(copied)/sum, o.took.Round(time.Second))
	return o
}

// expectPhase checks a phase's copies, the mean number of partners, the bytes and the zones.
func (w setsWorld) expectPhase(name string, copiedMax, partnersMax float64) outcome {
	w.t.Helper()
	o := w.phase(name)
	if o.copied > copiedMax || o.partners > partnersMax || max(-o.low, o.high) > 0.15 {
		w.t.Errorf("%s: want at most %.2f shares copied, %.1f partners, and bytes within 15%%", name, copiedMax, partnersMax)
	}
	for _, d := range w.dir.Regions {
		zones := map[string]bool{}
		for _, p := range d.Peers {
			zones[w.store(p.Store).Zone] = true
			if member, _ := w.dir.Cluster.Member(p.Store); w.down[p.Store] || member.Draining {
				w.t.Fatalf("%s: a replica is left on store %s: %v", name, p.Store, &d)
			}
		}
		if len(zones) < min(w.zones, w.replicas) {
			w.t.Fatalf("%s: %v is in the zones %v", name, &d, zones)
		}
	}
	return o
}

func (w setsWorld) add() {
	n := len(w.dir.Cluster.Members) + len(w.dir.Cluster.Removed)
	if w.zones > 0 {
		w.store(raftid.StoreID(n + 1)).Zone = fmt.Sprint("z", n%w.zones)
	}
	w.join(raftid.StoreID(n+1), false)
}

// expectNoMovesByNewLeader makes the scheduler forget everything.
func (w setsWorld) expectNoMovesByNewLeader() {
	w.t.Helper()
	copies := w.copies
	w.term++
	w.advance(retryTicks / 2 * w.policy.Interval)
	if w.copies != copies {
		w.t.Errorf("a new PD leader copied %d replicas", w.copies-copies)
	}
}

// useFirstLayout puts the regions where a new cluster has them.
func (w setsWorld) useFirstLayout() {
	clear(w.leaders)
	for i, d := range InitialRegionsOnSets(w.dir.Stores, make([][]byte, len(w.dir.Regions)-1), w.replicas) {
		w.dir.Regions[i].Peers = d.Peers
	}
}

// TestSets runs in full with -sets.long.
func TestSets(t *testing.T) {
	for _, tc := range []struct{ replicas, zones int }{{3, 0}, {3, 3}, {5, 0}, {5, 3}, {3, 5}} {
		stores := 60
		if *setsLong {
			stores = 300
		}
		t.Run(fmt.Sprintf("stores=%d,replicas=%d,zones=%d", stores, tc.replicas, tc.zones), func(t *testing.T) {
			w := scatteredWorld(t, stores, tc.replicas, tc.zones, *setsReplicas)
			w.policy.RepairAfter = 20 * time.Second
			_, scattered := partnerCounts(w.dir.Regions)
			t.Logf("scattered: partners %.1f", scattered)
			w.useFirstLayout()
			few := scattered / 3
			w.expectPhase("first", float64(stores)/10, few)
			w.expectNoMovesByNewLeader()
			w.add()
			w.expectPhase("add", 1.3, few)
			w.expectNoMovesByNewLeader()
			w.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 20}, nil)
			w.expectPhase("drain", 1.3, few)
			w.down[30] = true
			w.expectPhase("repair", 1.5, few)
			w.expectNoMovesByNewLeader()
		})
	}
}

// An upgrade from a release without sets must not copy the data.
func TestEvenClusterStaysScattered(t *testing.T) {
	for _, replicas := range []int{3, 5} {
		for stores := 1; stores <= 20; stores++ {
			t.Run(fmt.Sprintf("stores=%d,replicas=%d", stores, replicas), func(t *testing.T) {
				w := scatteredWorld(t, stores, replicas, 0, 40)
				w.expectPhase("upgrade", 0, float64(stores))
				w.add()
				w.expectPhase("add", 1.1, float64(stores))
				w.expectNoMovesByNewLeader()
			})
		}
	}
}

func TestGrowingOneByOneCopiesOneShareEach(t *testing.T) {
	w := scatteredWorld(t, 3, 3, 0, 150)
	for range 17 {
		w.add()
		w.expectPhase("add", 1.1, float64(len(w.dir.Cluster.Members)))
	}
}

func TestSetsAfterMoreReplicas(t *testing.T) {
	w := scatteredWorld(t, 30, 3, 0, 20)
	w.raiseFully()
	w.useFirstLayout()
	w.phase("first")
	w.expect(setting(5), nil)
	w.expectPhase("five", 13, 15)
}

// Most of these clusters cannot be even.
func TestUnevenClustersComeToRest(t *testing.T) {
	for name, prepare := range map[string]func(setsWorld){
		"unequal zones": func(w setsWorld) {
			for id := range raftid.StoreID(15) {
				w.store(id + 1).Zone = string("aaaaaaabbbbbccc"[id])
			}
		},
		"full disk": func(w setsWorld) { w.store(2).DiskCapacity = 2 << 30 },
		"hot key": func(w setsWorld) {
			w.regions[first].load.Writes, w.regions[first].outcome = 5000, statspb.SplitResponse_HOT_KEY
		},
		"uneven load": func(w setsWorld) {
			for _, d := range w.dir.Regions {
				w.regions[d.ID].load.Writes = 100 * w.rng.ExpFloat64()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := scatteredWorld(t, 15, 3, 0, 30)
			prepare(w)
			w.phase("balance")
			switch name {
			case "unequal zones":
				w.expectZones(3)
			case "full disk":
				if w.store(2).DiskUsed > w.store(2).DiskCapacity*85/100 {
					t.Errorf("the disk has %d bytes", w.store(2).DiskUsed)
				}
			case "uneven load":
				w.expectEven(2, 0.15, replicaLoad, replicaBytes)
			}
			copies := w.copies
			w.advance(10 * w.policy.Rest)
			if w.copies != copies {
				t.Errorf("%d more copies", w.copies-copies)
			}
			w.expectNoMovesByNewLeader()
		})
	}
}

// The PD leader takes less load and leads nothing, so its set cannot be like the others.
func TestSetsUnderLoad(t *testing.T) {
	for _, stores := range []int{9, 10} {
		for _, layout := range []string{"first layout", "one set"} {
			t.Run(fmt.Sprint(stores, " ", layout), func(t *testing.T) {
				w := setsWorld{newWorld(t, stores, 144, simRegion{bytes: 1 << 20, load: Load{Writes: 50}}), 3, 0}
				clear(w.leaders)
				initial := InitialRegionsOnSets(w.dir.Stores, make([][]byte, 143), 3)
				for i := range w.dir.Regions {
					w.dir.Regions[i].Peers = initial[i].Peers
					if layout == "one set" {
						w.dir.Regions[i].Peers = initialPeers(w.dir.Stores, 0, 3)
					}
				}
				// In a set of three, the PD leader's partners need a third store for 70% of their regions.
				partnersMax := map[string]float64{"first layout": 5, "one set": 7}[layout]
				if o := w.phase("load"); o.partners > partnersMax {
					t.Errorf("more than %.1f partners", partnersMax)
				}
				w.expectEven(2, 0.15, replicaLoad)
				w.expectEven(2, 0.25, leaderLoad)
				w.expectQuiet(2 * time.Minute)
			})
		}
	}
}

func TestFirstLayoutIsOnSets(t *testing.T) {
	for _, replicas := range []int{3, 5, 7} {
		for n := 1; n <= 20; n++ {
			founders, keys := newModel(t, n, 3, 1).dir.Stores, make([][]byte, 4*n-1)
			regions := InitialRegionsOnSets(founders, keys, replicas)
			held := map[raftid.StoreID]int{}
			for _, d := range regions {
				for _, store := range slices.Compact(slices.Sorted(slices.Values(d.Voters()))) {
					held[store]++
				}
			}
			sets := n / replicas
			if n <= 2*replicas {
				sets = 1
			}
			partners, _ := partnerCounts(regions)
			for _, st := range founders {
				if held[st.ID] != 4*min(n, replicas) || slices.Max(partners) >= (n+sets-1)/sets {
					t.Fatalf("%d founders, %d replicas: they hold %v, with %v partners", n, replicas, held, partners)
				}
			}
		}
	}
}

func TestFirstLayoutSharesTheRemainder(t *testing.T) {
	held := map[raftid.StoreID]int{}
	for _, d := range InitialRegionsOnSets(newModel(t, 9, 3, 1).dir.Stores, make([][]byte, 32), 3) {
		for _, store := range d.Voters() {
			held[store]++
		}
	}
	for store, n := range held {
		if n != 11 {
			t.Errorf("store %s has %d of 99 replicas", store, n)
		}
	}
}

// Sets with equal bytes differ in their number of regions. Splitting the larger ones' regions would widen that gap.
func TestUnevenLeaderCountsSplitNothing(t *testing.T) {
	w := newWorld(t, 9, 36, simRegion{})
	clear(w.leaders)
	next := 0
	for set, regions := range []int{15, 11, 10} {
		for i := range regions {
			d := &w.dir.Regions[next]
			next++
			d.Peers = initialPeers(w.dir.Stores[3*set:3*set+3], i, 3)
			w.regions[d.ID].bytes = (2200 << 20) / uint64(regions)
		}
	}
	w.advance(5 * time.Minute)
	if len(w.dir.Regions) != 36 || w.copies != 0 {
		t.Errorf("%d regions and %d copies", len(w.dir.Regions), w.copies)
	}
}

func TestHotRegionMovesBeforeIdleOnes(t *testing.T) {
	idle := replicaMove{region: &regionState{}, strangers: 0, gain: 0.001}
	hot := replicaMove{region: &regionState{}, strangers: 2, gain: 0.1}
	nearly := replicaMove{region: &regionState{}, strangers: 1, gain: 0.06}
	if got := chooseMove(replicaLoad, []replicaMove{idle, hot, nearly}); got != nearly {
		t.Errorf("for load: %+v", got)
	}
	if got := chooseMove(replicaBytes, []replicaMove{idle, hot, nearly}); got != idle {
		t.Errorf("for bytes: %+v", got)
	}
}
