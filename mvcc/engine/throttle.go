package engine

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// throttleRateMax is the write rate in bytes per second at l0SublevelsHigh. Each further sublevel halves it.
	throttleRateMax = 256 << 20
	// throttleRateMin applies from l0SublevelsMax on.
	throttleRateMin = throttleRateMax >> (l0SublevelsMax - l0SublevelsHigh)
	// Shorter delays accumulate, because timers are coarse.
	throttleDelayMin = 10 * time.Millisecond
	// The caller also serves Raft, so one delay stays well below an election timeout.
	throttleDelayMax = 250 * time.Millisecond
	// That limit would let large batches fill level 0. At the lowest rate callers know that the engine is Stalled and
	// apply on other goroutines. Regions take turns on those, so one delay stays well below the request timeout.
	throttleLowestDelayMax = time.Second
)

// throttle slows writes down to the speed of LSM compaction. Without it, Pebble accepts them at full speed up to
// its limit and then stops them for a whole compaction, which can outlast the request timeout.
type throttle struct {
	rate atomic.Int64 // bytes per second; 0 is unlimited

	mu   sync.Mutex
	next time.Time // when the bytes written so far are due
}

func (t *throttle) setSublevels(n int32) {
	var rate int64
	if n >= l0SublevelsHigh {
		rate = throttleRateMax >> (min(n, l0SublevelsMax) - l0SublevelsHigh)
	}
	t.rate.Store(rate)
}

// wait charges a write and sleeps for its delay.
func (t *throttle) wait(bytes int) {
	if delay := t.delay(int64(bytes), time.Now); delay > 0 {
		time.Sleep(delay)
	}
}

// delay charges a write and returns how long its caller must wait.
func (t *throttle) delay(bytes int64, clock func() time.Time) time.Duration {
	rate := t.rate.Load()
	if rate == 0 {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := clock()
	cost := time.Duration(bytes) * time.Second / time.Duration(rate)
	limit := throttleDelayMax
	if rate == throttleRateMin {
		limit = throttleLowestDelayMax
	}
	wait := min(max(t.next.Sub(now), 0)+cost, limit)
	t.next = now.Add(wait)
	if wait < throttleDelayMin {
		return 0
	}
	return wait
}
