package placement

import (
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// blockers keep the leaders of regions from giving up a running voter, for ever.
var blockers = map[string]func(*world){
	"comparison": func(w *world) { w.comparing = func(*simRegion) bool { return true } },
	"difference": func(w *world) { w.diverged = true },
}

func (w *world) expectVoters(when string, want ...raftid.StoreID) {
	w.t.Helper()
	if d := w.descriptor(first); d.Joint() || !slices.Equal(slices.Sorted(slices.Values(d.Voters())), want) {
		w.t.Errorf("%s: got %v, want the voters %v", when, d, want)
	}
}

func TestRepairDoesNotWaitForABlockedChange(t *testing.T) {
	for change, cmd := range map[string]pdpb.Command{
		"drain":   {Kind: pdpb.DrainMember, Member: 2},
		"removal": removal(2),
		"move":    {Kind: pdpb.StartMove, Move: pdpb.Move{Group: first, From: 2, To: 4}},
	} {
		for name, block := range blockers {
			t.Run(change+","+name, func(t *testing.T) {
				w := newWorld(t, 4, 1, simRegion{})
				block(w)
				w.expect(cmd, nil)
				w.advance(time.Minute)
				w.down[3] = true
				w.advance(w.policy.RepairAfter - 5*time.Second)
				w.expectVoters("before the repair is due", 1, 2, 3)
				w.advance(10 * time.Second)
				w.expectVoters("afterwards", 1, 2, 4)
			})
		}
	}
}

func TestPausedSchedulerTakesNoCopyForARepair(t *testing.T) {
	w := newWorld(t, 4, 1, simRegion{})
	w.diverged = true
	w.expect(pdpb.Command{Kind: pdpb.PauseScheduler}, nil)
	w.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 2}, nil)
	w.down[3] = true
	w.advance(2 * w.policy.RepairAfter)
	w.expectVoters("while paused", 1, 2, 3)
}

func TestDrainEndsAfterARepairHasTakenItsCopy(t *testing.T) {
	w := newWorld(t, 5, 1, simRegion{})
	w.diverged, w.policy.RepairAfter = true, time.Minute
	w.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 2}, nil)
	w.down[3] = true
	w.advance(2 * time.Minute)
	w.diverged = false
	w.advance(time.Minute)
	w.expectVoters("after the difference", 1, 4, 5)
	if w.copies != 2 {
		t.Errorf("%d copies for two voters", w.copies)
	}
}

func TestMissingVoterIsAddedBeforeARunningOneLeaves(t *testing.T) {
	w := newWorld(t, 5, 1, simRegion{})
	w.diverged = true
	d := w.descriptor(first)
	d.Peers = d.Peers[:2]
	w.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 2}, nil)
	w.advance(time.Minute)
	if voters := w.descriptor(first).Voters(); len(voters) != 3 || !slices.Contains(voters, 2) {
		t.Errorf("got %v", w.descriptor(first))
	}
}

// The moves that balancing has started hold every budget of the only leader.
func TestRepairDoesNotWaitForTheBudgetOfOtherMoves(t *testing.T) {
	w := newWorld(t, 6, 12, simRegion{bytes: 200 << 20})
	for i := range w.dir.Regions {
		d := &w.dir.Regions[i]
		d.Peers, w.leaders[d.ID] = initialPeers(w.dir.Stores, 0, 3), 1
	}
	blockers["comparison"](w)
	w.advance(time.Minute)
	if w.memory.scheduler.ops.count[MoveReplica] == 0 {
		t.Fatal("no move evens out the stores")
	}
	w.down[2] = true
	w.advance(w.policy.RepairAfter + time.Minute)
	if membership.HasReplicas(&w.dir, 2) {
		t.Errorf("the lost store keeps replicas:\n%v", &w.dir)
	}
}

func TestBlockedRemovalGivesTheLeadersReason(t *testing.T) {
	m := newModel(t, 3, 3, 1)
	m.expect(removal(2), nil)
	reports := m.report(&m.dir.Regions[0])
	reports[0].Obstacle = "the replicas differ"
	m.memory.Observe(reports)
	if waits := Plan(m.view(), &m.memory, 0).Waits; !slices.Contains(waits, Wait{Group: first, Reason: reports[0].Obstacle}) {
		t.Errorf("the waits are %v", waits)
	}
}
