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
	for _, perRegion := range []time.Duration{time.Second, 7 * time.Second, 40 * time.Second} {
		t.Run(fmt.Sprint(perRegion), func(t *testing.T) {
			w := newWorld(t, 5, 30, fullRegion)
			w.converge(5 * time.Minute)
			for range 3 {
				for _, d := range slices.Clone(w.dir.Regions) {
					x := w.regions[d.ID]
					x.load.Reads = float64(x.keys) / keysPerRead / perRegion.Seconds()
					w.expectQuiet(perRegion)
					x.load.Reads = 0
					if t.Failed() {
						return
					}
				}
				w.expectQuiet(allowanceTicks * w.policy.Interval)
			}
		})
	}
}

func TestLastingReadsOfALargeRegionSpread(t *testing.T) {
	w := newWorld(t, 6, 1, fullRegion)
	w.regions[first].load.Reads = 20000
	w.converge(time.Minute)
	w.expectEven(1, 0.15, replicaLoad)
	w.expectQuiet(15 * time.Minute)
}
