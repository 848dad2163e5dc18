package placement

import (
	"testing"
	"time"
)

// untilLeads sets the load, and returns how long it takes until pd's leader leads so many regions.
func (w *world) untilLeads(cpu, writes, regions float64) (took time.Duration) {
	w.t.Helper()
	w.store(1).Cpu = cpu
	for _, x := range w.regions {
		x.load.Writes = writes
	}
	for w.holdings()[1][leaderCount] != regions {
		if took > 5*time.Minute {
			w.t.Fatalf("CPU %v, %v writes per region: %v", cpu, writes, w.holdings())
		}
		w.advance(time.Second)
		took += time.Second
	}
	return took
}

// A bulk load is followed by a steady load that is far lower, but still takes a third of the CPU.
func TestLeadersGatherSoonAfterABurst(t *testing.T) {
	w := newWorld(t, 3, 6, simRegion{})
	w.untilLeads(0.1, 10, 6)
	w.advance(time.Minute)
	if took := w.untilLeads(0.9, 5000, 2); took > 8*time.Second {
		t.Errorf("spread after %v", took)
	}
	w.advance(20 * time.Second)
	if took := w.untilLeads(0.35, 400, 6); took > 10*time.Second {
		t.Errorf("gathered after %v", took)
	}
	w.expectQuiet(5 * time.Minute)
}

func TestUnevenLoadSpreadsLeaders(t *testing.T) {
	w := newWorld(t, 3, 6, simRegion{})
	w.untilLeads(0.1, 1000, 6)
	for tick := range 30 {
		w.store(1).Cpu = []float64{0.9, 0.9, 0.3}[tick%3]
		w.advance(time.Second)
	}
	if w.holdings()[1][leaderCount] != 2 {
		t.Error(w.holdings())
	}
}

// There are more regions than one wave of transfers takes, and each raises the CPU use of pd's leader.
func TestGatheringFinishes(t *testing.T) {
	const regions = 12 * transfersPerStore
	w := newWorld(t, 3, regions, simRegion{})
	w.untilLeads(0.1, 1, regions)
	w.store(1).Cpu = 0.9
	for _, x := range w.regions {
		x.load.Writes = 100
	}
	w.advance(time.Minute)
	if w.holdings()[1][leaderCount] > regions/2 {
		t.Fatal("the leaders did not spread:", w.holdings())
	}
	for _, x := range w.regions {
		x.load.Writes = 1
	}
	for range 60 {
		w.store(1).Cpu = 0.35 + 0.2*w.holdings()[1][leaderCount]/regions
		w.advance(time.Second)
	}
	if w.holdings()[1][leaderCount] != regions {
		t.Error(w.holdings())
	}
}

func TestRecurringBurstsKeepLeadersApart(t *testing.T) {
	w := newWorld(t, 3, 6, simRegion{})
	w.untilLeads(0.1, 10, 6)
	var took time.Duration
	for range 6 {
		w.untilLeads(0.9, 5000, 2)
		took = w.untilLeads(0.1, 10, 6)
	}
	if took < retryTicks*time.Second {
		t.Errorf("gathered %v after the sixth burst", took)
	}
	w.advance(w.policy.Rest)
	w.untilLeads(0.9, 5000, 2)
	if took := w.untilLeads(0.1, 10, 6); took > 10*time.Second {
		t.Errorf("gathered %v after a burst that followed a long calm", took)
	}
}
