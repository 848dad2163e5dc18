package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb/statspb"
)

// clientDemand makes half of a store's client load from watches, and adds up to 15% of noise.
func (w *world) clientDemand(store raftid.StoreID, swing float64) *statspb.ClientDemand {
	half := float32(w.clients(store) * swing * (0.85 + 0.3*w.rng.Float64()) / 2)
	return &statspb.ClientDemand{Requests: half, WatchResponses: responsesPerRequest * half}
}

// clientsOn divides requests among some stores.
func clientsOn(total float64, stores ...raftid.StoreID) func(raftid.StoreID) float64 {
	return func(store raftid.StoreID) float64 {
		if !slices.Contains(stores, store) {
			return 0
		}
		return total / float64(len(stores))
	}
}

// partOf returns the part of a dimension that some stores hold.
func (w *world) partOf(d dimension, stores ...raftid.StoreID) float64 {
	var part, total float64
	for store, held := range w.holdings() {
		total += held[d]
		if slices.Contains(stores, store) {
			part += held[d]
		}
	}
	return part / total
}

func TestLoadLeavesStoresWithManyClients(t *testing.T) {
	const writes = 20_000
	for _, tc := range []struct {
		stores, regions   int
		bytes             uint64
		busy              []raftid.StoreID
		leaders, replicas float64 // the most that the busy stores keep
	}{
		{9, 1, 10 << 20, []raftid.StoreID{2, 3, 4}, 0.05, 0.05},
		{9, 1, 10 << 20, []raftid.StoreID{1, 5, 9}, 0.05, 0.05},
		{9, 60, 1 << 20, []raftid.StoreID{2, 3, 4}, 0.05, 0.1},
		{9, 60, 200 << 20, []raftid.StoreID{2, 5, 8}, 0.1, 0.3}, // bytes stay even, so replicas yield less
		{4, 12, 1 << 20, []raftid.StoreID{2, 3}, 0.35, 0.45},
		{3, 12, 1 << 20, []raftid.StoreID{2}, 0.05, 0.34},
	} {
		for seed := range uint64(2) {
			t.Run(fmt.Sprint(tc, seed), func(t *testing.T) {
				w := newWorld(t, tc.stores, tc.regions, simRegion{bytes: tc.bytes, load: Load{Writes: writes / float64(tc.regions)}})
				w.rng, w.clients = rand.New(rand.NewPCG(seed, 0)), clientsOn(1.5*writes, tc.busy...)
				w.policy.Colocate = false
				w.converge(3 * time.Minute)
				leaders, replicas := w.partOf(leaderLoad, tc.busy...), w.partOf(replicaLoad, tc.busy...)
				t.Logf("the busy stores keep %.2f of the leader load and %.2f of the replica load", leaders, replicas)
				if leaders > tc.leaders || replicas > tc.replicas || len(w.dir.Regions) > max(tc.regions, 2*tc.stores) {
					t.Errorf("%d regions: %v", len(w.dir.Regions), w.holdings())
				}
				if status, _ := w.memory.Status(); !status.Progress.Balanced {
					t.Error("balancing is not reported as complete")
				}
				w.expectReason(w.dir.Regions[0].ID, "has had more than its part of the clients")
				w.expectQuiet(11 * time.Minute)
			})
		}
	}
}

func TestClientsThatMoveNothing(t *testing.T) {
	for name, clients := range map[string]func(raftid.StoreID) float64{
		"even":                  clientsOn(30_000, 1, 2, 3, 4, 5, 6, 7, 8, 9),
		"nearly even":           func(store raftid.StoreID) float64 { return 3000 + 300*float64(store%3) },
		"all but the PD leader": clientsOn(30_000, 2, 3, 4, 5, 6, 7, 8, 9),
		"few":                   clientsOn(80, 2),
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 9, 1, simRegion{bytes: 10 << 20, load: Load{Writes: 20_000}})
			w.converge(time.Minute)
			w.clients = clients
			w.expectQuiet(5 * time.Minute)
			status, _ := w.memory.Status()
			for _, st := range status.Stores {
				if rate := clients(st.ID); st.ClientLoad == nil || *st.ClientLoad < rate/2 || *st.ClientLoad > 2*rate {
					t.Errorf("store %v shows the client load %v, want about %v", st.ID, st.ClientLoad, rate)
				}
			}
		})
	}
}

func TestSharesFollowTheClients(t *testing.T) {
	const regions = 30
	busy := Load{Writes: 20_000 / regions}
	w := newWorld(t, 6, regions, simRegion{load: busy})
	setLoad := func(l Load, stores ...raftid.StoreID) {
		w.clients = clientsOn(regions*l.Writes, stores...)
		for _, r := range w.regions {
			r.load = l
		}
	}
	expectRelieved := func(store raftid.StoreID) {
		t.Helper()
		if part := w.partOf(leaderLoad, store); part > 0.05 {
			t.Errorf("store %v keeps %.2f of the leader load", store, part)
		}
	}
	setLoad(busy, 2)
	w.converge(2 * time.Minute)
	expectRelieved(2)

	setLoad(busy, 3) // for less time than it takes to count
	w.expectQuiet(3 * time.Second)
	setLoad(busy, 2)
	w.expectQuiet(time.Minute)

	setLoad(Load{})
	w.expectQuiet(2 * time.Minute)
	setLoad(busy, 2)
	w.expectQuiet(time.Minute)

	setLoad(busy, 3)
	w.converge(2 * time.Minute)
	expectRelieved(3)

	setLoad(busy, 1, 2, 3, 4, 5, 6)
	w.converge(2 * time.Minute)
	w.expectEven(1, 0.25, replicaLoad, leaderLoad)
	w.expectQuiet(11 * time.Minute)
}

// One light client is near the rate from which it counts.
func TestLightClientMovesNothing(t *testing.T) {
	const regions = 12
	w := newWorld(t, 3, regions, simRegion{load: Load{Writes: 170.0 / regions}})
	w.converge(time.Minute)
	for range 3 {
		for _, rate := range []float64{200, 140} {
			w.clients = clientsOn(rate, 2)
			w.expectQuiet(time.Minute)
		}
	}
}
