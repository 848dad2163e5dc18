package placement

import (
	"math"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb/statspb"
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
		return &storeState{pressure: pressure{saturatedFor: sustainTicks, reports: [pressureReports]utilization{{1}, {1}, {1}, {1}, {1}}}, alive: true, fresh: true, staying: true, held: amounts{replicaLoad: replicas, leaderLoad: leaders}}
	}
	var s statistics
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

func TestPressureHasHysteresis(t *testing.T) {
	for name, c := range map[string]struct {
		reports []float64
		want    bool
	}{
		"a spike":                  {[]float64{0.1, 0.1, 0.1, 1, 1}, false},
		"just below the threshold": {[]float64{0.59, 0.59, 0.59, 0.59, 0.59, 0.59}, false},
		"saturation":               {[]float64{0.1, 0.1, 1, 1, 1}, true},
		"a little relief":          {[]float64{1, 1, 1, 0.5, 0.5, 0.5, 0.5, 0.5, 0.5}, true},
		"relief":                   {[]float64{1, 1, 1, 0.4, 0.4, 0.4, 0.4, 0.4}, false},
	} {
		for r, report := range map[resource]func(float64) *statspb.StoreStats{
			cpuResource:    func(share float64) *statspb.StoreStats { return &statspb.StoreStats{Cpu: share} },
			diskResource:   func(share float64) *statspb.StoreStats { return &statspb.StoreStats{DiskBusy: float32(share)} },
			linkResource:   func(share float64) *statspb.StoreStats { return &statspb.StoreStats{LinkBusy: float32(share)} },
			workerResource: func(share float64) *statspb.StoreStats { return &statspb.StoreStats{WorkerBusy: float32(share)} },
		} {
			var p pressure
			for _, share := range c.reports {
				p.observe(report(share), DefaultPolicy().BusyShare)
			}
			if p.on != c.want || p.limitedBy(r) != c.want {
				t.Errorf("%s of the %v: %+v", name, r, p)
			}
		}
	}
}

// A compaction or a backup may fill a store's CPU while hardly anybody asks anything of it.
func TestPressureWithoutRequestsMovesNothing(t *testing.T) {
	w := newWorld(t, 9, 1, simRegion{bytes: 1 << 20, load: Load{Writes: 30}})
	w.store(2).Cpu, w.clients = 1, clientsOn(30, 2)
	w.expectQuiet(5 * time.Minute)
	w.expectReason(first, "no store under pressure")
	w.regions[first].load.Writes = 3000
	w.advance(10 * time.Second)
	w.expectReason(first, "2 is under pressure: its CPU is 100% busy")
}

// One application on one endpoint alternates between two light loads.
func TestLightSwingingLoadMovesNothing(t *testing.T) {
	const regions = 8
	w := newWorld(t, 5, regions, simRegion{bytes: 1 << 20})
	for id := range raftid.StoreID(5) {
		w.store(id + 1).Cpu = 0.04
	}
	w.converge(time.Minute)
	for i := range 12 {
		rate := []float64{110, 450}[i%2]
		w.clients = clientsOn(rate, 2)
		for _, x := range w.regions {
			x.load.Writes = rate / regions
		}
		w.expectQuiet(20 * time.Second)
	}
}

func TestStatusHasTheUtilization(t *testing.T) {
	w := newWorld(t, 4, 1, simRegion{})
	w.store(1).Cpu, w.store(1).DiskBusy, w.store(1).LinkBusy, w.store(1).WorkerBusy = 0.5, 0.75, 0.25, 0.125
	w.store(2).Cpu, w.down[4] = 0.5, true
	w.advance(2 * pressureReports * w.policy.Interval)
	status, _ := w.memory.Status()
	for i, want := range []Utilization{{0.5, 0.75, 0.25, 0.125, true}, {CPU: 0.5}} {
		if got := status.Stores[i].Utilization; got == nil || *got != want {
			t.Errorf("store %d: got %+v, want %+v", i+1, got, want)
		}
	}
	if got := status.Stores[3].Utilization; got != nil {
		t.Errorf("a store that is down has %+v", got)
	}
}

func TestBackgroundWorkCausesNoPressure(t *testing.T) {
	for _, c := range []struct {
		name           string
		before, during float64
		background     float32
		want           bool
	}{
		{"moves beside a light load", 0.35, 0.75, 0.25, false},
		{"a repair beside it", 0.35, 0.9, 0.5, false},
		{"moves that have relieved the store", 1, 0.6, 0.25, false},
		{"moves beside a heavy load", 0.7, 0.9, 0.2, true},
		{"a load that rises during moves", 0.35, 0.9, 0.2, true},
		{"a store that becomes saturated during moves", 0.35, 1, 0.5, true},
		{"a rising load without background work", 0.35, 0.65, 0, true},
	} {
		var p pressure
		for _, stats := range []*statspb.StoreStats{{Cpu: c.before}, {Cpu: c.during, BackgroundCpu: c.background}} {
			for range pressureReports {
				p.observe(stats, DefaultPolicy().BusyShare)
			}
		}
		if p.on != c.want {
			t.Errorf("%s: pressure is %t", c.name, p.on)
		}
		if shown := p.mean()[cpuResource]; math.Abs(shown-c.during) > 1e-9 {
			t.Errorf("%s: the status shows a CPU use of %g", c.name, shown)
		}
	}
}
