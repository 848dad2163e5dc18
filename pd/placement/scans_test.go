package placement

import (
	"fmt"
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
