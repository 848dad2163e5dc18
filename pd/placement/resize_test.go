package placement

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

func setting(r int) pdpb.Command { return pdpb.Command{Kind: pdpb.SetReplicas, Replicas: r} }

func (m *model) raiseFully() {
	for m.dir.Cluster.Level < pdpb.LevelMax {
		m.expect(pdpb.Command{Kind: pdpb.RaiseLevel, Level: m.dir.Cluster.Level + 1}, nil)
	}
}

// resize changes the setting, and advances until every group has followed.
func (w *world) resize(r int) {
	w.t.Helper()
	w.expect(setting(r), nil)
	began := w.now
	for g := range len(w.dir.Regions) + 1 {
		for {
			d := slices.Collect(membership.Groups(&w.dir))[g]
			if len(d.Peers) == membership.VotersWanted(&w.dir, d.ID) && d.OnlyVoters() {
				break
			}
			if w.advance(time.Second); w.now-began > 10*time.Minute {
				w.t.Fatalf("%d replicas are not reached: %v", r, d)
			}
		}
	}
}

// newPausedWorld leaves all placement to the planner.
func newPausedWorld(t *testing.T, stores, regions int, bytes uint64) *world {
	w := newWorld(t, stores, regions, simRegion{bytes: bytes})
	w.raiseFully()
	w.expect(pdpb.Command{Kind: pdpb.PauseScheduler}, nil)
	return w
}

func TestImpossibleReplicaCounts(t *testing.T) {
	m := newModel(t, 5, 3, 4)
	m.expect(setting(5), pdpb.RefusedReplicasLevel)
	m.raiseFully()
	for _, r := range []int{-1, 0, 1, 2, 4, 9} {
		m.expect(setting(r), pdpb.RefusedReplicaCount)
	}
	m.join(6, true)
	m.join(7, true)
	m.expect(setting(7), pdpb.RefusedTooFewVoters)
	m.down[2] = true
	m.expect(setting(5), pdpb.RefusedTooFewVoters)
	m.expect(setting(3), nil)
	clear(m.down)
	m.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 2}, nil)
	m.expect(setting(5), pdpb.RefusedTooFewVoters)
	m.expect(pdpb.Command{Kind: pdpb.UndrainMember, Member: 2}, nil)
	m.expect(setting(5), nil)
	m.settle()
	m.down[1], m.down[2], m.down[3] = true, true, true
	m.expect(setting(3), pdpb.RefusedUnhealthy)

	m = newModel(t, 7, 5, 1)
	m.raiseFully()
	m.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 4}, nil)
	m.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 5}, nil)
	m.down[1], m.down[2] = true, true
	m.expect(setting(3), pdpb.RefusedUnhealthy) // it would keep 1, 2 and 3

	m = newModel(t, 1, 7, 1)
	m.raiseFully()
	m.expect(setting(5), nil) // a reduction needs no members
	m.dir.Mode, m.dir.Cluster.PD = pdpb.SingleGroup, m.dir.Regions[0]
	m.expect(setting(3), pdpb.RefusedSingleGroup)
}

func TestReductionDropsDeadVotersAndCopiesNothing(t *testing.T) {
	m := newModel(t, 7, 7, 10)
	m.raiseFully()
	m.settle()
	m.down[2], m.down[5], m.copies, m.leaders[raftid.PDGroup] = true, true, 0, 7
	m.expect(setting(3), nil)
	if m.settle(); membership.HasReplicas(&m.dir, 2) || membership.HasReplicas(&m.dir, 5) || m.copies != 0 {
		t.Errorf("after %d copies:\n%v", m.copies, &m.dir)
	}
}

func TestReductionSparesThePDLeader(t *testing.T) {
	for leader := range raftid.StoreID(7) {
		m := newModel(t, 7, 7, 3)
		m.raiseFully()
		m.settle()
		m.leaders[raftid.PDGroup] = leader + 1
		m.expect(setting(5), nil)
		if m.settle(); m.leaders[raftid.PDGroup] != leader+1 {
			t.Errorf("the leadership moved from %d to %d", leader+1, m.leaders[raftid.PDGroup])
		}
	}
}

func TestResizeKeepsBytesEven(t *testing.T) {
	for _, stores := range []int{5, 8} {
		w := newPausedWorld(t, stores, 80, 0)
		for _, d := range w.dir.Regions {
			w.regions[d.ID].bytes, w.leaders[d.ID] = (10+w.rng.Uint64N(100))<<20, d.Peers[0].Store
		}
		w.resize(5)
		w.expectEven(1, 0.15, replicaBytes)
		w.resize(3)
		w.expectEven(1, 0.08, replicaBytes)
	}
}

func TestReductionKeepsZonesApart(t *testing.T) {
	w := newPausedWorld(t, 6, 30, 1<<20)
	for id := range raftid.StoreID(6) {
		w.store(id + 1).Zone = fmt.Sprint("z", uint64(id)/2)
	}
	w.advance(3 * time.Second)
	w.resize(5)
	w.term++ // a new scheduler must first learn the zones
	w.resize(3)
	for _, d := range w.dir.Regions {
		zones := map[string]bool{}
		for _, store := range d.Voters() {
			zones[w.store(store).Zone] = true
		}
		if len(zones) != 3 {
			t.Errorf("%v is in the zones %v", &d, zones)
		}
	}
}

func TestRoomForMoreReplicas(t *testing.T) {
	const size = 100 << 20
	for _, tc := range []struct {
		stores          int
		capacity, quota uint64 // of store 2, which holds 6 of 10 regions if there are five stores
		lacking         uint64
	}{
		{5, 12 * size, 0, 0},
		{5, 10 * size, 0, 2 * size},
		{5, 0, 10 * size * compressionRatio, 2 * size},
		{6, 6 * size, 0, 0}, // the others take its share
	} {
		w := newPausedWorld(t, tc.stores, 10, size)
		w.store(2).DiskCapacity, w.store(2).QuotaBytes = tc.capacity, tc.quota
		w.advance(time.Millisecond)
		if _, known := w.memory.Room(5); known {
			t.Error("the room is known before the statistics are")
		}
		w.advance(3 * time.Second)
		if room, known := w.memory.Room(5); !known || room != (Room{20 * size, tc.lacking}) {
			t.Errorf("%+v: got %+v, %t", tc, room, known)
		}
	}
}

func TestResizeConvergesAmongOtherRequests(t *testing.T) {
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		m := newModel(t, 5+rng.IntN(4), 3+2*rng.IntN(3), 1+rng.IntN(6))
		m.raiseFully()
		pick := func() raftid.StoreID { return m.dir.Cluster.Members[rng.IntN(len(m.dir.Cluster.Members))].ID }
		kinds := []pdpb.CommandKind{pdpb.SetReplicas, pdpb.SetReplicas, pdpb.SetReplicas, pdpb.RemoveMember, pdpb.PromoteMember, pdpb.DrainMember, pdpb.UndrainMember, pdpb.StartMove}
		for i := range 40 {
			switch rng.IntN(8) {
			case 0:
				m.join(raftid.StoreID(100+i), rng.IntN(2) == 0)
			case 1:
				m.down, m.memory = map[raftid.StoreID]bool{pick(): true}, Memory{}
			default:
				move := pdpb.Move{Group: raftid.PDGroup + raftid.GroupID(rng.IntN(4)), From: pick(), To: pick()}
				err := m.try(pdpb.Command{Kind: kinds[rng.IntN(len(kinds))], Member: pick(), Move: move, Replicas: 3 + 2*rng.IntN(3)})
				if _, refused := errors.AsType[pdpb.Refusal](err); err != nil && !refused {
					t.Fatalf("seed %d: %v", seed, err)
				}
			}
			m.run(rng.IntN(8))
		}
		clear(m.down)
		m.settle()
	}
}
