package placement

import (
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// learnersOn returns how many regions are being copied to a store.
func (w *world) learnersOn(store raftid.StoreID) (n int) {
	for _, d := range w.dir.Regions {
		n += boolToInt(d.HasRole(store, pdpb.Learner))
	}
	return n
}

func TestCopiesAreBudgetedByBytes(t *testing.T) {
	for _, tc := range []struct {
		bytes           uint64
		moves, learners int
	}{{0, 16, 32}, {16 << 20, 4, 8}, {200 << 20, 2, 4}} {
		for learnerMember, want := range map[bool]int{false: tc.moves, true: tc.learners} {
			w := newWorld(t, 3, 200, simRegion{bytes: tc.bytes})
			w.policy.Colocate = false
			w.advance(10 * time.Second)
			w.slow[4] = true
			w.join(4, learnerMember)
			w.advance(20 * time.Second)
			if got := w.learnersOn(4); got != want {
				t.Errorf("regions of %d bytes, learner member %v: %d copies at once, want %d", tc.bytes, learnerMember, got, want)
			}
		}
	}
}

func TestTinyRegionsSpreadQuickly(t *testing.T) {
	w := newWorld(t, 10, 144, simRegion{bytes: 64 << 10, load: Load{Writes: 50}})
	clear(w.leaders)
	for i := range w.dir.Regions {
		w.dir.Regions[i].Peers = initialPeers(w.dir.Stores, 0, 3)
	}
	w.advance(30 * time.Second)
	w.expectEven(2, 0.15, replicaLoad)
}

// Only leaders send. Every store leads as many regions, so leader balancing has no reason to share that work.
func TestRepairSendsFromEverySurvivor(t *testing.T) {
	const regions = 40
	w := newWorld(t, 5, 4*regions, simRegion{bytes: 200 << 20})
	w.policy.RepairAfter = time.Second
	for i := range w.dir.Regions {
		d, leader := &w.dir.Regions[i], raftid.StoreID(1+i/regions)
		d.Peers, w.leaders[d.ID] = initialPeers(w.dir.Stores, 0, 3), leader
		if leader == 4 {
			d.Peers = initialPeers(w.dir.Stores, 2, 3)
		}
	}
	w.down[5] = true
	sent := map[raftid.StoreID]int{}
	began := w.now
	for w.holdings()[5][replicaBytes] > 0 && w.now-began < 5*time.Minute {
		round := w.plan()
		for _, s := range round.Steps {
			if s.Change.Kind == pdpb.AddLearner && w.descriptor(s.Group).HasRole(5, pdpb.Voter) && s.Group != raftid.PDGroup {
				sent[s.Leader]++
			}
		}
		w.carryOut(round)
	}
	t.Logf("the repair took %v; sent by store: %v", w.now-began, sent)
	if sent[3]+sent[4] != regions || max(sent[3], sent[4]) > regions/2+1 {
		t.Errorf("sent by store: %v", sent)
	}
}

func TestEmptiedRegionsMergeAfterOneRest(t *testing.T) {
	w := newWorld(t, 3, 75, simRegion{bytes: 100 << 20})
	for i := 1; i < len(w.dir.Regions); i++ {
		w.dir.Regions[i].AutoSplit = true
	}
	w.advance(time.Minute)
	for _, x := range w.regions {
		x.bytes = 60 << 10
	}
	w.advance(w.policy.Rest + time.Minute)
	if len(w.dir.Regions) != 1 {
		t.Errorf("%d regions are left", len(w.dir.Regions))
	}
}
