package store

import (
	"slices"
	"testing"
	"time"

	"braid/pd/pdpb"
)

func TestBusiestReplicas(t *testing.T) {
	var loads []replicaLoad
	for i := range 100 {
		loads = append(loads, replicaLoad{id: pdpb.RegionID(i), writes: 1000 * uint64(i)})
	}
	var b busiestReplicas
	start := time.Now()
	expect := func(after time.Duration, first pdpb.RegionID) {
		t.Helper()
		if got := b.choose(slices.Clone(loads), start.Add(after)); len(got) != replicaSeriesMax || got[0].id != first {
			t.Errorf("after %v: %d replicas led by %d, want %d led by %d", after, len(got), got[0].id, replicaSeriesMax, first)
		}
	}
	expect(0, 99)
	loads[30].writes++
	expect(time.Second, 99)
	expect(busiestWindow, 30)
}
