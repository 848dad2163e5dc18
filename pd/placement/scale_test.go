package placement

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"braid/internal/raftid"
)

var (
	simStores  = flag.Int("stores", 30, "stores in TestLargeCluster")
	simRegions = flag.Int("regions", 900, "regions in TestLargeCluster")
)

func (w *world) setZones(n int) {
	for i, m := range w.dir.Cluster.Members {
		w.store(m.ID).Zone = fmt.Sprint("z", i%n)
	}
}

// expectZones checks that every region has three running voters in so many zones.
func (w *world) expectZones(n int) {
	w.t.Helper()
	for _, d := range w.dir.Regions {
		zones, live := map[string]bool{}, 0
		for _, store := range d.Voters() {
			zones[w.store(store).Zone] = true
			live += boolToInt(!w.down[store])
		}
		if len(zones) != n || live != 3 {
			w.t.Fatalf("%d running voters in %d zones, want 3 in %d: %v", live, len(zones), n, &d)
		}
	}
}

// skewedWorld has three zones. A tenth of the stores are empty, all leaders are in one zone, and the regions of
// another tenth have five times the load.
func skewedWorld(t testing.TB, stores, regions int) *world {
	w := newWorld(t, stores, regions, simRegion{})
	w.setZones(3)
	clear(w.leaders)
	for i := range w.dir.Regions {
		d := &w.dir.Regions[i]
		for zone := range d.Peers {
			d.Peers[zone].Store = raftid.StoreID(1 + zone + 3*w.rng.IntN(stores/3*9/10))
		}
		x := w.regions[d.ID]
		x.bytes, x.load = 64<<20+w.rng.Uint64N(128<<20), Load{Writes: 30 * w.rng.ExpFloat64(), Reads: 30 * w.rng.ExpFloat64()}
		if int(d.Peers[0].Store) <= stores/10 {
			x.load = x.load.plus(x.load, 4)
		}
	}
	return w
}

func (w *world) setZoneDown(zone string, down bool) {
	for id, st := range w.stores {
		if st.Zone == zone {
			w.down[id] = down
		}
	}
}

// TestLargeCluster runs at full size with -stores 300 -regions 100000.
func TestLargeCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("long, and single-threaded")
	}
	w := skewedWorld(t, *simStores, *simRegions)
	w.policy.RepairAfter = 20 * time.Second
	for _, phase := range []struct {
		name  string
		begin func()
		zones int
	}{
		{"skew", func() {}, 3},
		{"store loss", func() { w.down[6] = true }, 3},
		{"zone loss", func() { w.setZoneDown("z2", true) }, 2},
		{"zone return", func() { w.setZoneDown("z2", false) }, 3},
	} {
		t.Log(phase.name)
		phase.begin()
		w.converge(2 * time.Hour)
		w.expectZones(phase.zones)
		w.expectEven(2, 0.15, replicaLoad, replicaBytes, leaderCount)
		w.expectEven(2, 0.25, leaderLoad)
	}
}

// BenchmarkPlan measures a round that includes a scheduler tick, at 300 stores and 100,000 regions.
func BenchmarkPlan(b *testing.B) {
	for _, name := range []string{"skew", "zone-loss"} {
		b.Run(name, func(b *testing.B) {
			w := skewedWorld(b, 300, 100_000)
			w.policy.RepairAfter = time.Second
			w.setZoneDown("z2", name == "zone-loss")
			w.advance(6 * time.Second)
			for b.Loop() {
				w.now, _ = w.memory.Due()
				r := w.plan()
				b.StopTimer()
				w.carryOut(r)
				w.advance(w.policy.Interval / 2)
				b.StartTimer()
			}
		})
	}
}
