package region

import (
	"math/rand/v2"
	"slices"
	"testing"

	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// TestLockIndex compares the index with a scan of the holders while locks end in every way.
func TestLockIndex(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(3, 4))
	var table lockTable
	counts := map[bool]int{}
	for id := range pdpb.AttemptID(10_000) {
		spans := randomSpans(rng)
		if rng.IntN(50) == 0 {
			spans = slices.Repeat(spans, indexedSpansMax)
		}
		switch rng.IntN(20) {
		case 0:
			table.end()
			table.begin(1, []regionpb.Prepared{{Attempt: id, Locks: spans}}, &TinyLimits)
		case 1:
			table.fence([]regionpb.Prepared{{Attempt: id - 1}})
		case 2, 3, 4:
			table.tick(4, true, &TinyLimits)
		case 5, 6, 7, 8, 9, 10:
			table.release(id - pdpb.AttemptID(rng.IntN(4)))
		default:
			table.hold(&lock{attempt: id, state: lockGranted, spans: spans, set: newSpanSet(spans), whole: rng.IntN(50) == 0})
		}
		probe := randomSpans(rng)
		want := anyConflict(table.held, probe)
		if got := table.inFront(probe, 0); got != want {
			t.Fatalf("%v conflicts: %v, want %v, with\n%v", probe, got, want, &table)
		}
		if counts[want]++; table.empty() && len(table.index.holders)+len(table.index.wide) > 0 {
			t.Fatalf("an empty table has the index %+v", table.index)
		}
	}
	if counts[true] < 1000 || counts[false] < 1000 {
		t.Errorf("one-sided: %v", counts)
	}
}
