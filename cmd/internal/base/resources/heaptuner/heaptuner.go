// Package heaptuner adapts GOGC and GOMEMLIMIT to a node's load and memory budget. Both settings are process-wide,
// so an embedded node does not run it.
package heaptuner

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"time"

	"braid/cmd/internal/base/resources"
	"braid/internal/backoff"
	"braid/mvcc/engine"
)

const (
	// BusyGCPercent is GOGC under load.
	// The live heap is mostly small, because data lies in the state engine's own memory, so collecting half
	// as often as by default costs little memory. With a quarter as often, what the collector saves is
	// lost again where the first touch of a page is dear, on virtual machines most of all.
	BusyGCPercent = 200
	// Thousands of replicas make it large, and a node that allocates little has no use for twice as much again.
	quietGCPercent      = 50
	largeHeapBytes      = 96 << 20
	quietBytesPerSecond = 4 << 20
	quietSeconds        = 5
	// Without cgo, most of the live heap is the engine's, which has no pointers and is cheap to mark.
	garbageBytes    = 384 << 20
	onHeapGCPercent = 60
	// liveSamples outlasts the largest response, which a starved node builds within two seconds at a small budget.
	liveSamples = 3
)

// tuner chooses GOGC from one sample per second.
type tuner struct {
	engineOnHeap bool
	collect      func() (live uint64) // runs a collection
	allocated    uint64
	quiet        int // consecutive samples
	recentLive   [liveSamples]int64
}

func (t *tuner) sample(allocated, live uint64) (percent int) {
	recent := allocated - t.allocated
	t.allocated = allocated
	t.quiet++
	// Leaving the quiet state takes more than entering it, so that a metrics scrape does not.
	if live < largeHeapBytes || recent > 8*quietBytesPerSecond || recent > quietBytesPerSecond && t.quiet <= quietSeconds {
		t.quiet = 0
	}
	// The live heap is that of the last collection, so it may still count a load's requests. Memory that is
	// released for that reason would be faulted in again by the next load.
	if t.quiet == quietSeconds && t.collect() < largeHeapBytes {
		t.quiet = 0
	}
	if t.quiet >= quietSeconds {
		return quietGCPercent
	}
	if t.engineOnHeap {
		return min(max(int(100*garbageBytes/max(live, 1)), onHeapGCPercent), BusyGCPercent)
	}
	return BusyGCPercent
}

// nextLimit notes a sample of the live heap, and returns the limit for the lowest of the recent ones. A large response
// is often garbage by the time it is sampled, and a limit that made room for it would let garbage exceed the budget.
func (t *tuner) nextLimit(p resources.Plan, outside, overhead, live int64) int64 {
	copy(t.recentLive[1:], t.recentLive[:])
	t.recentLive[0] = live
	return t.memoryLimit(p, outside, overhead, slices.Min(t.recentLive[:]))
}

// memoryLimit returns the share of the budget that is left for Go. outside is the measured memory
// that Go does not manage, which includes the C allocator's fragmentation. overhead is Go's own beside
// the heap's objects, such as stacks.
func (t *tuner) memoryLimit(p resources.Plan, outside, overhead, live int64) int64 {
	planned := int64(32 << 20) // the program's code
	if !t.engineOnHeap {
		planned += engine.Options{CacheBytes: p.BlockCache, MemTableBytes: p.MemTable}.MemoryBytes()
	}
	// The limit is soft, and a cgroup also counts socket buffers and dirty pages.
	limit := p.Bytes - p.Bytes/8 - max(planned, outside)
	// A limit below a lasting heap would free nothing and keep the GC running. Garbage gets less room at the budget's end.
	return max(limit, min(live+live/4, p.Bytes-p.Bytes/16-outside), live+live/8+overhead, p.Bytes/4)
}

// Run sets GOGC and GOMEMLIMIT until ctx ends, each unless the environment does.
func Run(ctx context.Context, plan resources.Plan) {
	setPercent, setLimit := os.Getenv("GOGC") == "", os.Getenv("GOMEMLIMIT") == ""
	samples := []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"},
		{Name: "/memory/classes/heap/free:bytes"}, {Name: "/memory/classes/heap/objects:bytes"},
	}
	t := tuner{engineOnHeap: engineOnHeap, collect: func() uint64 {
		runtime.GC()
		metrics.Read(samples)
		return samples[1].Value.Uint64()
	}}
	for current, currentLimit := 0, int64(0); ; {
		metrics.Read(samples)
		allocated, live := samples[0].Value.Uint64(), samples[1].Value.Uint64()
		mapped := int64(samples[2].Value.Uint64() - samples[3].Value.Uint64())
		outside, overhead := resources.ResidentBytes()-mapped, mapped-int64(samples[4].Value.Uint64()+samples[5].Value.Uint64())
		const step = 4 << 20 // each change stops the world
		if limit := t.nextLimit(plan, outside, overhead, int64(live)) / step * step; setLimit && limit != currentLimit {
			currentLimit = limit
			debug.SetMemoryLimit(limit)
		}
		if setPercent {
			if percent := t.sample(allocated, live); percent != current {
				current = percent
				debug.SetGCPercent(percent)
				if percent == quietGCPercent {
					debug.FreeOSMemory()
				}
			}
		}
		if backoff.Sleep(ctx, time.Second) != nil {
			return
		}
	}
}
