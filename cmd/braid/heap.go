package main

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// The live heap is mostly small, because data lies in the state engine's own memory, so collecting half
	// as often as by default costs little memory. With a quarter as often, what the collector saves is
	// lost again where the first touch of a page is dear, on virtual machines most of all.
	busyGCPercent = 200
	// Thousands of replicas make it large, and a node that allocates little has no use for twice as much again.
	quietGCPercent      = 50
	largeHeapBytes      = 96 << 20
	quietBytesPerSecond = 4 << 20
	quietSeconds        = 5
)

// heapTuner chooses GOGC from one sample per second.
type heapTuner struct {
	allocated uint64
	quiet     int // consecutive samples
}

func (t *heapTuner) sample(allocated, live uint64) (percent int) {
	recent := allocated - t.allocated
	t.allocated = allocated
	// Leaving the quiet state takes more than entering it, so that a metrics scrape does not.
	if t.quiet++; live < largeHeapBytes || recent > 8*quietBytesPerSecond || recent > quietBytesPerSecond && t.quiet <= quietSeconds {
		t.quiet = 0
	}
	if t.quiet >= quietSeconds {
		return quietGCPercent
	}
	return busyGCPercent
}

// tuneHeap sets GOGC until ctx ends.
func tuneHeap(ctx context.Context) {
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	var t heapTuner
	for current := 0; ; {
		metrics.Read(samples)
		if percent := t.sample(samples[0].Value.Uint64(), samples[1].Value.Uint64()); percent != current {
			current = percent
			if debug.SetGCPercent(percent); percent == quietGCPercent {
				debug.FreeOSMemory()
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
		}
	}
}
