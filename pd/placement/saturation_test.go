package placement

import (
	"slices"
	"testing"
	"time"

	"braid/raftstore/raftid"
)

func TestSaturatedStoreTakesNoLeadersFromALessBusyOne(t *testing.T) {
	w := newWorld(t, 3, 6, simRegion{bytes: DefaultPolicy().SplitBytes * 4 / 5})
	w.policy.Colocate, w.store(3).Cpu = false, 0.5
	for _, d := range w.dir.Regions {
		w.leaders[d.ID] = 3
	}
	for range 20 {
		w.store(2).Cpu = 1
		w.advance(10 * w.policy.Interval)
		w.store(2).Cpu = 0.9
		w.advance(w.policy.Interval)
	}
	if w.holdings()[2][leaderCount] != 0 || w.done[SplitRegion] != 0 {
		t.Errorf("while only store 2 is saturated: %d splits, and %v", w.done[SplitRegion], w.holdings())
	}
	w.store(1).Cpu, w.store(2).Cpu, w.store(3).Cpu = 1, 1, 1
	if w.advance(2 * time.Minute); w.holdings()[2][leaderCount] != 2 {
		t.Errorf("while all are saturated: %v", w.holdings())
	}
}

func TestLeadershipAmongSaturatedStoresGoesToLessWork(t *testing.T) {
	saturated := func(replicas, leaders float64) *storeState {
		return &storeState{saturation: saturation{remaining: sustainTicks, latest: [saturationReports]float64{1, 1, 1, 1, 1}}, alive: true, fresh: true, staying: true, held: amounts{replicaLoad: replicas, leaderLoad: leaders}}
	}
	var s scheduler
	for _, pair := range [][2]*storeState{{saturated(550, 300), saturated(850, 50)}, {saturated(700, 50), saturated(600, 600)}} {
		if less, more := pair[0], pair[1]; s.canRelieve(less, more) || !s.canRelieve(more, less) {
			t.Errorf("leadership must go only from %v to %v", more.held, less.held)
		}
	}
}

// oneSaturatedStore returns three stores, of which the second is saturated and leads nothing.
func oneSaturatedStore(t *testing.T) *world {
	w := newWorld(t, 3, 6, simRegion{load: Load{Writes: 500}})
	w.policy.Colocate, w.store(2).Cpu, w.store(3).Cpu = false, 1, 0.5
	for _, d := range w.dir.Regions {
		w.leaders[d.ID] = 3
	}
	w.advance(time.Minute)
	return w
}

func (w *world) missPolls(store raftid.StoreID, polls int) {
	for end := w.now + time.Duration(polls)*w.policy.Interval; w.now < end; {
		round := w.plan()
		round.Stats = slices.DeleteFunc(round.Stats, func(p StatsPoll) bool { return p.Store == store })
		w.carryOut(round)
	}
}

func TestLateReportIsNoRelief(t *testing.T) {
	for missed := range staleTicks + 2 {
		w := oneSaturatedStore(t)
		w.missPolls(2, missed)
		if w.advance(time.Minute); w.holdings()[2][leaderCount] != 0 {
			t.Errorf("after %d missed polls: %v", missed, w.holdings())
		}
	}
}

func TestCPUSpikeSendsNoLeadersToASaturatedStore(t *testing.T) {
	for _, c := range []struct {
		usual float64
		spike []float64
	}{{0.5, []float64{1}}, {0.85, []float64{1}}, {0.7, []float64{1, 1}}, {0.8, []float64{1.4}}, {0.5, []float64{1, 1, 0.5, 1}}} {
		w := oneSaturatedStore(t)
		for i := range 4 * staleTicks {
			for _, cpu := range c.spike {
				w.store(3).Cpu = cpu
				w.advance(w.policy.Interval)
			}
			w.missPolls(3, i%staleTicks)
			w.store(3).Cpu = c.usual
			w.advance(17 * w.policy.Interval)
		}
		if w.holdings()[2][leaderCount] != 0 {
			t.Errorf("%+v: store 2 got leaders: %v", c, w.holdings())
		}
	}
}

func TestNearlySaturatedStoreSharesItsLeaders(t *testing.T) {
	for _, samples := range [][]float64{{0.94}, {1, 0.85}, {1, 0.88, 0.88}} {
		w := newWorld(t, 3, 6, simRegion{load: Load{Writes: 500}})
		w.policy.Colocate, w.store(1).Cpu, w.store(2).Cpu = false, 0.96, 0.96
		for _, d := range w.dir.Regions {
			w.leaders[d.ID] = 3
		}
		for i := range 120 {
			w.store(3).Cpu = samples[i%len(samples)]
			w.advance(w.policy.Interval)
		}
		if w.holdings()[3][leaderCount] != 2 {
			t.Errorf("with CPU shares of %v in turn, store 3 should lead a third: %v", samples, w.holdings())
		}
	}
}

func TestReliefOfThePDLeaderAvoidsASaturatedStore(t *testing.T) {
	w := newWorld(t, dedicatedStores, 4*dedicatedStores, simRegion{})
	w.policy.Colocate, w.store(2).Cpu = false, 1
	for _, d := range w.dir.Regions {
		if w.leaders[d.ID] = d.Peers[0].Store; d.Peers[0].Store == 2 {
			w.leaders[d.ID] = d.Peers[1].Store
		}
	}
	if w.advance(time.Minute); w.holdings()[1][leaderCount] == 0 {
		t.Fatalf("the PD leader needs no relief: %v", w.holdings())
	}
	for _, r := range w.regions {
		r.load.Writes = 200
	}
	if w.advance(2 * time.Minute); w.holdings()[1][leaderCount] != 0 || w.holdings()[2][leaderCount] != 0 {
		t.Errorf("stores 1 and 2 should lead nothing: %v", w.holdings())
	}
}

func TestExplanationNamesASaturatedStore(t *testing.T) {
	w := oneSaturatedStore(t)
	const reason = "2 is saturated, so balancing gives it no leaders of a less busy store"
	for _, cpu := range []float64{1, 0.5} {
		w.store(2).Cpu = cpu
		w.advance(time.Minute)
		if x, ok := w.memory.Explain(first); !ok || slices.Contains(x.Reasons, reason) != (cpu == 1) {
			t.Errorf("at a CPU share of %v: %q", cpu, x.Reasons)
		}
	}
}
