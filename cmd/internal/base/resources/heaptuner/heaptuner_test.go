package heaptuner

import (
	"testing"

	"braid/cmd/internal/base/resources"
)

func TestHeapTuner(t *testing.T) {
	tu := tuner{collect: func() uint64 { return 150 << 20 }}
	for i, c := range []struct {
		seconds          int
		rateMiB, liveMiB uint64
		want             int
	}{{10, 0, 20, 200}, {10, 10, 150, 200}, {4, 1, 150, 200}, {3, 1, 150, 50}, {1, 10, 150, 50}, {1, 100, 150, 200}} {
		for range c.seconds {
			if got := tu.sample(tu.allocated+c.rateMiB<<20, c.liveMiB<<20); got != c.want {
				t.Fatalf("step %d: GOGC=%d, want %d", i, got, c.want)
			}
		}
	}
}

func TestQuietStateIgnoresTheHeapOfAnEndedLoad(t *testing.T) {
	for restingMiB, want := range map[uint64]int{65: BusyGCPercent, 150: quietGCPercent} {
		live, allocated, collections := (restingMiB+40)<<20, uint64(1<<30), 0
		tu := tuner{collect: func() uint64 {
			allocated += quietBytesPerSecond // a large heap takes a while to collect
			live, collections = restingMiB<<20, collections+1
			return live
		}}
		percent := tu.sample(allocated, live)
		for range 3 * quietSeconds {
			allocated += quietBytesPerSecond
			percent = tu.sample(allocated, live)
		}
		if percent != want || collections != 1 {
			t.Errorf("%d MiB at rest: GOGC=%d after %d collections, want %d after one", restingMiB, percent, collections, want)
		}
	}
}

func TestGCPercentWithoutCgo(t *testing.T) {
	for liveMiB, want := range map[uint64]int{0: 200, 384: 100, 2000: 60} {
		tu := tuner{engineOnHeap: true}
		if got := tu.sample(1<<30, liveMiB<<20); got != want {
			t.Errorf("%d MiB live: GOGC=%d, want %d", liveMiB, got, want)
		}
	}
}

func TestMemoryLimit(t *testing.T) {
	plan := resources.Budget{Bytes: 512 << 20}.Plan(0, 0)
	for _, c := range []struct {
		engineOnHeap        bool
		outside, live, want int64 // MiB
	}{{false, 0, 10, 320}, {true, 0, 10, 416}, {false, 200, 10, 248}, {false, 600, 10, 128}, {false, 0, 360, 450}, {false, 200, 240, 280}, {false, 0, 800, 900}} {
		tu := tuner{engineOnHeap: c.engineOnHeap}
		if got := tu.memoryLimit(plan, c.outside<<20, 0, c.live<<20) >> 20; got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
	if got := new(tuner).memoryLimit(plan, 200<<20, 60<<20, 240<<20) >> 20; got != 330 {
		t.Errorf("with 60 MiB of stacks: got %d, which should leave garbage its eighth", got)
	}
}

// The samples are those of a starved node that refuses one unpaged range after another.
func TestMemoryLimitFollowsOnlyALastingHeap(t *testing.T) {
	const outside, overhead = 150 << 20, 23 << 20
	plan := resources.Budget{Bytes: 512 << 20}.Plan(0, 0)
	var tu tuner
	for _, liveMiB := range []int64{165, 271, 314, 178, 310, 173, 316, 166, 316, 316} {
		if got := tu.nextLimit(plan, outside, overhead, liveMiB<<20) >> 20; got != 298 {
			t.Errorf("a brief heap of %d MiB changed the limit to %d MiB", liveMiB, got)
		}
	}
	if got := tu.nextLimit(plan, outside, overhead, 316<<20); got < 316<<20+overhead {
		t.Errorf("after three samples, a limit of %d MiB is below the heap, and keeps the collector running", got>>20)
	}
}
