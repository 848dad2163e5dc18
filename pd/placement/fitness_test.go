package placement

import (
	"testing"
	"time"

	"braid/pd/pdpb/statspb"
	"braid/raftstore/raftid"
)

// restart takes stores down for three seconds. Their reports then begin again with the first.
func (w *world) restart(ids ...raftid.StoreID) {
	for _, id := range ids {
		w.down[id] = true
	}
	w.advance(3 * time.Second)
	for _, id := range ids {
		w.down[id], w.store(id).Sequence = false, 0
	}
}

func (w *world) leadersOn(id raftid.StoreID) float64 { return w.holdings()[id][leaderCount] }

func TestStoreThatKeepsRestartingGetsNoLeaders(t *testing.T) {
	w := newWorld(t, 4, 12, simRegion{bytes: 1 << 20})
	w.converge(time.Minute)
	w.restart(4)
	w.advance(20 * time.Second)
	if w.leadersOn(4) == 0 {
		t.Fatal("one restart has cost the store its leaders")
	}
	for range 6 {
		w.restart(4)
		w.advance(20 * time.Second)
		if n := w.leadersOn(4); n > 0 {
			t.Fatalf("at %v, it leads %v regions again", w.now, n)
		}
	}
	w.expectReason(first, "4 has restarted repeatedly")
	w.advance(w.policy.Rest)
	w.converge(time.Minute)
	w.expectEven(1, 0.01, leaderCount)
	w.expectQuiet(15 * time.Minute)
}

func TestRestartsOfMostStoresWithholdNoLeaders(t *testing.T) {
	w := newWorld(t, 4, 12, simRegion{bytes: 1 << 20})
	w.converge(time.Minute)
	for range 2 {
		for id := raftid.StoreID(2); id <= 4; id++ {
			w.restart(id)
			w.advance(2 * time.Second)
		}
	}
	w.advance(30 * time.Second)
	w.expectEven(1, 0.01, leaderCount)
}

func TestStoreOnProbationGetsNoLeaders(t *testing.T) {
	w := newWorld(t, 6, 18, simRegion{bytes: 1 << 20})
	w.converge(time.Minute)
	w.store(4).Unfit = &statspb.Unfitness{Cause: statspb.Unfitness_SLOW, SecondsLeft: 60, QuorumSeconds: 0.08}
	w.advance(30 * time.Second)
	if n := w.leadersOn(4); n > 0 {
		t.Fatalf("it leads %v regions", n)
	}
	w.expectReason(first, "4 was much slower to reach than the other members, with round trips of 80 ms")
	w.converge(time.Minute)
	w.expectQuiet(30 * time.Minute)
	w.store(4).Unfit = nil
	w.advance(time.Minute)
	w.expectEven(1, 0.01, leaderCount)
}
