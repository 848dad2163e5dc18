package main

import "testing"

func TestHeapTuner(t *testing.T) {
	var tuner heapTuner
	for i, c := range []struct {
		seconds          int
		rateMiB, liveMiB uint64
		want             int
	}{{10, 0, 20, 200}, {10, 10, 150, 200}, {4, 1, 150, 200}, {3, 1, 150, 50}, {1, 10, 150, 50}, {1, 100, 150, 200}} {
		for range c.seconds {
			if got := tuner.sample(tuner.allocated+c.rateMiB<<20, c.liveMiB<<20); got != c.want {
				t.Fatalf("step %d: GOGC=%d, want %d", i, got, c.want)
			}
		}
	}
}
