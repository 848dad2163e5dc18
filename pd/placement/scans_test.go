package placement

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"
)

var fullRegion = simRegion{bytes: 22 << 20, keys: defaultSplitKeys}

// keysPerRead is how stores count the keys of a range.
const keysPerRead = 32

func TestScanMovesNothing(t *testing.T) {
	for _, c := range []struct {
		perRegion time.Duration
		steady    float64 // reads per second of each region
	}{{time.Second, 0}, {7 * time.Second, 0}, {40 * time.Second, 0}, {time.Second, 100}, {7 * time.Second, 100}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			each := fullRegion
			each.load.Reads = c.steady
			w := newWorld(t, 5, 30, each)
			for range 3 {
				w.expectQuiet(allowanceTicks * w.policy.Interval)
				for _, d := range slices.Clone(w.dir.Regions) {
					x := w.regions[d.ID]
					x.load.Reads = c.steady + float64(x.keys)/keysPerRead/c.perRegion.Seconds()
					w.expectQuiet(c.perRegion)
					x.load.Reads = c.steady
					if t.Failed() {
						return
					}
				}
			}
		})
	}
}

func TestLastingReadsOfALargeRegionSpread(t *testing.T) {
	w := newWorld(t, 6, 1, fullRegion)
	w.advance(allowanceTicks * w.policy.Interval)
	w.regions[first].load.Reads = 20000
	w.converge(time.Minute)
	w.expectEven(1, 0.15, replicaLoad)
	w.expectQuiet(15 * time.Minute)
}

func TestScanAllowanceIsTwoPasses(t *testing.T) {
	const keys, pass = 32_000, 32_000 / keysPerRead
	var a scanAllowance
	for range allowanceTicks {
		a.load(0, keys, time.Second)
	}
	for i, want := range []float64{0, 0, pass} {
		if got := a.load(pass, keys, time.Second); math.Abs(got-want) > pass/50 {
			t.Errorf("pass %d counts as %.0f reads, want %.0f", i+1, got, want)
		}
	}
}

func TestRegionsOfANewLeaderStartAlike(t *testing.T) {
	w := newWorld(t, 5, 30, fullRegion)
	w.advance(5 * w.policy.Interval)
	regions := w.memory.scheduler.regions
	if a, b := regions[0].scans.ticks, regions[len(regions)-1].scans.ticks; a == 0 || a != b {
		t.Errorf("the first region averages over %d ticks, and the last over %d", a, b)
	}
}
