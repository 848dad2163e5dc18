package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
)

const first = raftid.FirstRegion

func (w *world) expectReason(region raftid.GroupID, want string) {
	w.t.Helper()
	x, _ := w.memory.Explain(region)
	if got := strings.Join(x.Reasons, "\n"); !strings.Contains(got, want) {
		w.t.Errorf("the explanation lacks %q:\n%s", want, got)
	}
}

func TestExplanationAssumesNoFailure(t *testing.T) {
	w := newWorld(t, 4, 1, simRegion{bytes: 1 << 20})
	expectNone := func(when string, claims ...string) {
		t.Helper()
		x, _ := w.memory.Explain(first)
		for _, claim := range claims {
			if got := strings.Join(x.Reasons, "\n"); strings.Contains(got, claim) {
				t.Errorf("%s, the explanation has %q:\n%s", when, claim, got)
			}
		}
	}
	w.carryOut(w.plan())
	expectNone("before the first statistics", "quorum", "are down")
	w.electing = true
	w.advance(3 * w.policy.Interval)
	expectNone("during an election", "quorum")
	w.down[2], w.down[3], w.down[4] = true, true, true
	w.advance(3 * w.policy.Interval)
	w.expectReason(first, "nothing can change without a quorum")
	w.expectReason(first, "the other stores are down")
}

func TestLoadSpreadsWithinAMinute(t *testing.T) {
	for _, stores := range []int{4, 6, 9} {
		for _, load := range []Load{{Writes: 20000}, {Reads: 20000}, {Leases: 20000}} {
			for seed := range uint64(2) {
				t.Run(fmt.Sprint(stores, load, seed), func(t *testing.T) {
					w := newWorld(t, stores, 1, simRegion{bytes: 100 << 20, load: load})
					w.rng = rand.New(rand.NewPCG(seed, 0))
					w.converge(time.Minute)
					held := w.holdings()
					_, replicas := w.spread(held, 1, replicaLoad)
					_, leaders := w.spread(held, 1, leaderLoad)
					if replicas > 0.15 || leaders > 0.3 || len(w.dir.Regions) > 2*stores {
						t.Errorf("%d regions: %v", len(w.dir.Regions), held)
					}
					w.expectQuiet(15 * time.Minute)
				})
			}
		}
	}
}

func TestRisingLoadGetsOneRegionPerStore(t *testing.T) {
	w := newWorld(t, 9, 1, simRegion{})
	w.advance(10 * time.Second)
	w.regions[first].load.Writes = 1800
	if w.converge(time.Minute); len(w.dir.Regions) != 9 {
		t.Errorf("%d regions", len(w.dir.Regions))
	}
}

func TestWanderingBacklogMovesNothing(t *testing.T) {
	w := newWorld(t, 9, 1, simRegion{bytes: 10 << 20, load: Load{Writes: 4000}})
	w.converge(time.Minute)
	for range 30 {
		w.slowest = w.dir.Regions[w.rng.IntN(len(w.dir.Regions))].ID
		w.expectQuiet(10 * time.Second)
	}
}

func TestDrainedBacklogIsNoNegativeLoad(t *testing.T) {
	w := newWorld(t, 3, 2, simRegion{load: Load{Writes: 100}})
	w.advance(time.Minute)
	s := w.memory.scheduler
	s.stores[0].deferred = map[uint64]float32{uint64(first): -1e6}
	if s.trackRegions(); s.total < 100 || s.regions[0].load.Writes < 50 {
		t.Errorf("total %v, region %+v", s.total, s.regions[0].load)
	}
}

func TestGrowFromThreeToSix(t *testing.T) {
	for seed := uint64(0); seed < 20; seed += 3 {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWorld(t, 3, 1, simRegion{bytes: (2800 + 70*seed) << 20, load: Load{Writes: 200 * float64(seed)}})
			w.rng = rand.New(rand.NewPCG(seed, 0))
			w.converge(time.Minute)
			for id := range raftid.StoreID(3) {
				w.join(id+4, false)
				w.advance(5 * time.Second)
			}
			w.converge(5 * time.Minute)
			w.expectEven(1, 0.15, replicaBytes, leaderCount)
			w.expectQuiet(15 * time.Minute)
		})
	}
}

func TestLightOrBriefLoadMovesNothing(t *testing.T) {
	w := newWorld(t, 9, 1, simRegion{bytes: 1 << 20, load: Load{Writes: 50}})
	w.expectQuiet(time.Minute)
	w.regions[first].load.Writes = 20000
	w.expectQuiet(time.Second)
	w.regions[first].load.Writes = 50
	w.expectQuiet(time.Minute)
}

func TestHotSpotIsReported(t *testing.T) {
	for _, outcome := range []statspb.SplitResponse_Outcome{statspb.SplitResponse_HOT_KEY, statspb.SplitResponse_APPEND_POINT} {
		w := newWorld(t, 6, 1, simRegion{load: Load{Writes: 9000}, outcome: outcome})
		w.advance(10 * time.Minute)
		if s, _ := w.memory.Status(); len(s.HotSpots) != 1 || s.Started > 10 || w.done != [numOperatorKinds]int{} {
			t.Errorf("%v: %+v", outcome, s)
		}
		w.expectReason(first, splitFailures[outcome]+`: "hot"`)
	}
}

func TestRepair(t *testing.T) {
	w := newWorld(t, 6, 12, simRegion{bytes: 1 << 20})
	w.down[2] = true
	w.advance(4 * time.Minute)
	w.expectReason(first, "repair begins in 1m")
	w.down[2] = false
	w.advance(2 * time.Second)
	w.down[2] = true
	w.advance(4 * time.Minute)
	w.expect(pdpb.Command{Kind: pdpb.PauseScheduler}, nil)
	if w.advance(4 * time.Minute); w.copies != 0 {
		t.Fatalf("%d replicas were copied early or while paused", w.copies)
	}
	w.expect(pdpb.Command{Kind: pdpb.ResumeScheduler}, nil)
	w.converge(time.Minute)
	w.settle()
	if _, member := w.dir.Cluster.Member(2); !member || membership.HasReplicas(&w.dir, 2) || w.copies != 6+1 {
		t.Errorf("after %d copies:\n%v", w.copies, &w.dir)
	}
}

func TestRefusedMovesDoNotBlockRepair(t *testing.T) {
	w := newWorld(t, 6, 12, simRegion{bytes: 200 << 20})
	for i := range w.dir.Regions {
		d := &w.dir.Regions[i]
		d.Peers, w.leaders[d.ID] = initialPeers(w.dir.Stores, 0, 3), 1
	}
	w.diverged = true
	w.advance(time.Minute)
	if w.copies == 0 {
		t.Fatal("no move evens out the stores")
	}
	if w.advance(9 * time.Minute); w.copies > len(w.dir.Regions) {
		t.Errorf("%d copies of %d regions whose moves are refused", w.copies, len(w.dir.Regions))
	}
	w.down[2] = true
	w.advance(10 * time.Minute)
	if membership.HasReplicas(&w.dir, 2) {
		t.Errorf("the lost store keeps replicas:\n%v", &w.dir)
	}
}

func TestLostStoreKeepsItsVoteWithoutAReplacement(t *testing.T) {
	w := newWorld(t, 3, 1, simRegion{})
	w.down[3] = true
	w.expectQuiet(10 * time.Minute)
	w.expectReason(first, "is lost")
	w.settle()
}

func TestStalledLearnerIsReplaced(t *testing.T) {
	for name, begin := range map[string]func(*world){
		"repair": func(w *world) { w.down[3], w.policy.RepairAfter = true, time.Second },
		"drain":  func(w *world) { w.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 3}, nil) },
	} {
		w := newWorld(t, 5, 1, simRegion{})
		w.slow[4] = true
		begin(w)
		if w.advance(time.Minute); !w.descriptor(first).HasRole(4, pdpb.Learner) {
			t.Fatalf("%s: no learner on the slow store: %v", name, w.descriptor(first))
		}
		w.advance(2 * time.Minute)
		if d := w.descriptor(first); len(d.Peers) != 3 || !d.HasRole(5, pdpb.Voter) {
			t.Errorf("%s: %v", name, d)
		}
	}
}

func TestFullDiskIsRelieved(t *testing.T) {
	w := newWorld(t, 5, 50, simRegion{bytes: 100 << 20})
	w.store(2).DiskCapacity = 3100 << 20
	w.converge(time.Minute)
	if share := float64(w.store(2).DiskUsed) / (3100 << 20); share > diskFull || share < 0.75 {
		t.Errorf("the disk is %.2f full", share)
	}
	w.expectQuiet(15 * time.Minute)
}

// A small region weighs more in balancing than its size, which must not make it seem to compress less.
func TestMovesStayWithinTheQuota(t *testing.T) {
	// By the logical size of one region. Small ones that move back and forth do so within seconds.
	for logical, quiet := range map[uint64]time.Duration{400 << 20: 15 * time.Minute, 9 << 20: time.Minute, 1 << 20: time.Minute} {
		for quota, want := range map[uint64]uint64{logical * 9 / 10: 0, 3 * logical: 2 * logical} {
			w := newWorld(t, 3, 40, simRegion{bytes: logical / compressionRatio})
			w.store(4).QuotaBytes = quota
			w.join(4, false)
			var most uint64
			for w.now < 2*time.Minute {
				w.advance(w.policy.Interval)
				most = max(most, w.store(4).LogicalBytes)
			}
			if got := w.store(4).LogicalBytes; got != want || most != want {
				t.Errorf("regions of %d bytes, quota %d: the store holds %d bytes and held up to %d, want %d", logical, quota, got, most, want)
			}
			w.expectQuiet(quiet)
		}
	}
}

func TestMoveToADeadStoreIsCanceled(t *testing.T) {
	for _, copying := range []time.Duration{0, 5 * time.Second} {
		w := newWorld(t, 5, 1, simRegion{})
		w.slow[4] = true
		w.expect(pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: first, From: 2, To: 4}}, nil)
		w.advance(copying)
		w.down[3], w.down[4], w.regions[first].bytes = true, true, 300<<20
		if w.advance(time.Minute); len(w.dir.Cluster.Moves) != 1 {
			t.Fatal("a short outage canceled the move")
		}
		w.advance(6 * time.Minute)
		if d := w.descriptor(first); len(w.dir.Cluster.Moves) != 0 || len(w.dir.Regions) < 2 || len(d.Peers) != 3 || !d.HasRole(5, pdpb.Voter) {
			t.Errorf("the region was not repaired and split:\n%v", &w.dir)
		}
	}
}

func TestDrainKeepsZonesApart(t *testing.T) {
	w := newWorld(t, 6, 12, simRegion{})
	w.setZones(3)
	w.converge(time.Minute)
	w.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 6}, nil)
	w.converge(time.Minute)
	if w.expectZones(3); w.copies != 6 {
		t.Errorf("%d copies for 6 replicas", w.copies)
	}
}

func TestManualPlacementStands(t *testing.T) {
	w := newWorld(t, 4, 1, simRegion{})
	w.setZones(3)
	w.advance(5 * time.Second)
	w.expect(pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: first, From: 3, To: 4}}, nil)
	w.expectQuiet(9 * time.Minute)
	w.expectZones(2)
	w.expectReason(first, "placed manually")
	w.advance(2 * time.Minute)
	w.expectZones(3)
}

func TestStoreGetsNoLeadersUntilItHasCaughtUp(t *testing.T) {
	for _, tc := range []struct {
		colocate bool
		store    raftid.StoreID
		led      float64
	}{{false, 2, 2}, {true, 1, 6}} {
		w := newWorld(t, 3, 6, simRegion{})
		w.policy.Colocate, w.store(tc.store).CatchingUp = tc.colocate, true
		for _, d := range w.dir.Regions {
			w.leaders[d.ID] = 3
		}
		if w.advance(time.Minute); w.holdings()[tc.store][leaderCount] != 0 {
			t.Errorf("%+v: while catching up: %v", tc, w.holdings())
		}
		w.store(tc.store).CatchingUp = false
		if w.advance(time.Minute); w.holdings()[tc.store][leaderCount] != tc.led {
			t.Errorf("%+v: afterwards: %v", tc, w.holdings())
		}
	}
}

func TestReportFromBeforeARestartAttractsNoLeaders(t *testing.T) {
	for ticks := range time.Duration(staleTicks) {
		w := newWorld(t, 3, 6, simRegion{})
		w.policy.Colocate = false
		w.advance(time.Minute)
		w.down[2], w.store(2).CatchingUp = true, true
		for _, d := range w.dir.Regions {
			w.leaders[d.ID] = 3
		}
		w.advance((ticks + 1) * w.policy.Interval)
		w.down[2] = false
		if w.advance(time.Minute); w.holdings()[2][leaderCount] != 0 {
			t.Errorf("down for %d ticks: %v", ticks+1, w.holdings())
		}
	}
}

func TestMergesKeepManualBoundaries(t *testing.T) {
	w := newWorld(t, 6, 2, simRegion{bytes: 10 << 20, load: Load{Writes: 9000}})
	manual := w.dir.Regions[1].Span.Start
	w.converge(time.Minute)
	w.expectQuiet(20 * time.Minute)
	for _, x := range w.regions {
		x.load = Load{}
	}
	w.expectQuiet(10 * time.Minute)
	if w.advance(time.Hour); w.done[MergeRegions] < 4 || len(w.dir.Regions) != 2 || !slices.Equal(w.dir.Regions[1].Span.Start, manual) {
		t.Errorf("after %d merges:\n%v", w.done[MergeRegions], &w.dir)
	}
	if n := len(w.memory.scheduler.regionByID); n != 2 {
		t.Errorf("%d regions are remembered", n)
	}
}

func TestNewPDLeaderFinishesOrDropsMoves(t *testing.T) {
	w := newWorld(t, 3, 60, simRegion{bytes: 100 << 20})
	w.join(4, false)
	for i := range 20 {
		w.advance(5*time.Second + time.Duration(i)*time.Second/4)
		w.term++
	}
	w.converge(2 * time.Minute)
	w.settle()
	w.expectEven(1, 0.1, replicaBytes, leaderCount)
}

func TestNothingIsPlannedBeforeTheMemberTable(t *testing.T) {
	w := newWorld(t, 5, 1, simRegion{bytes: 1 << 30})
	w.dir.Cluster = nil
	var memory Memory
	round := Plan(View{Self: 1, Directory: &w.dir, Policy: new(DefaultPolicy()), Alive: func(raftid.StoreID) bool { return true }}, &memory, 0)
	if _, running := memory.Status(); running || !round.Idle() || len(round.Stats) > 0 {
		t.Errorf("the scheduler runs: %t; planned %+v", running, round)
	}
}
