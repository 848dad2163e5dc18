package engine

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"
)

// Pebble stops writers outright when memtables or L0 sublevels reach their limit, for seconds on
// a slow disk. The engine says so earlier, so that apply can slow down and raft's flow control
// does the rest.
const (
	memTablesHigh   = memTablesMax - 1
	l0SublevelsHigh = l0SublevelsMax * 2 / 3

	l0SublevelsBehind = l0SublevelsMax / 3
)

// MemoryBytes is what the block cache and the memtables take together. Pebble charges memtables to the cache,
// including one that it keeps for reuse. Some cache must remain when all exist: otherwise every lookup reads index
// and filter blocks, which takes the CPU that the flushes need.
func (o Options) MemoryBytes() int64 {
	o = o.WithDefaults()
	return max(o.CacheBytes+2*o.MemTableBytes, o.CacheBytes/4+(memTablesMax+1)*o.MemTableBytes)
}

// pressure is the engine's distance from a write stall. Fields are atomic: writers read them.
type pressure struct {
	stalls  atomic.Int64 // stalls that Pebble is in now (0 or 1)
	total   atomic.Int64 // stalls since Open
	deep    atomic.Bool  // level 0 has l0SublevelsMax sublevels, so writes have their lowest rate
	depths  atomic.Int64 // times that it became deep
	high    atomic.Bool  // above the high marks when last looked at
	behind  atomic.Bool  // flushes or compactions need more CPU
	written atomic.Int64 // bytes committed since last looked at
	growing atomic.Bool  // memtables have not reached their full size

	// Of the current stall. Pebble calls its listener under a lock.
	stallBegan  time.Time
	stallReason string
}

func (e *Engine) onStallBegin(info pebble.WriteStallBeginInfo) {
	e.pressure.stallBegan, e.pressure.stallReason = time.Now(), info.Reason
	e.pressure.stalls.Add(1)
	e.pressure.total.Add(1)
	e.o.Budget.Recheck()
}

func (e *Engine) onStallEnd() {
	if took := time.Since(e.pressure.stallBegan); took >= time.Second {
		e.o.Logger.Warn("LSM write stall ended", zap.String("reason", e.pressure.stallReason), zap.Duration("took", took))
	}
	e.pressure.stalls.Add(-1)
	e.notify.kick()
}

// Stalled says whether writers should hold back: Pebble stalls, or is close to it.
func (e *Engine) Stalled() bool { return e.pressure.high.Load() || e.pressure.stalls.Load() > 0 }

// wrote counts committed bytes and has the pressure looked at every eighth of a memtable, more
// often while memtables grow.
func (e *Engine) wrote(n int64) {
	e.flushes.written.Add(n)
	step := e.o.MemTableBytes / 8
	if e.pressure.growing.Load() {
		step = min(step, growthStepBytes)
	}
	if e.pressure.written.Add(n) >= step {
		e.pressure.written.Store(0)
		e.notify.kick()
	}
}

// Pebble's memtables begin with 256 KiB and double, and none is flushed before all together have
// half a full one. Until then a get would look into eight of them, which costs more than all else
// in the evaluation of a put; so the engine has them flushed when they are growthTablesMax.
const (
	growthTablesMax = 3
	growthStepBytes = 128 << 10
)

// growth flushes memtables that are many and small.
func (e *Engine) growth(m *pebble.Metrics) {
	if !e.pressure.growing.Load() {
		return
	}
	if int64(m.MemTable.Size) >= e.o.MemTableBytes {
		e.pressure.growing.Store(false)
		return
	}
	if m.MemTable.Count < growthTablesMax || m.Flush.NumInProgress > 0 {
		return
	}
	if _, err := e.db.AsyncFlush(); err != nil {
		e.fail(fmt.Errorf("engine: flush: %w", err))
	}
}

func (e *Engine) onFlushBegin(pebble.FlushInfo) {
	e.backlog.flushBegan()
	e.unflushed.flushBegan()
}

func (e *Engine) onFlushEnd(info pebble.FlushInfo) {
	if info.Err == nil {
		e.notify.flushed.Store(true)
		e.backlog.flushEnded()
		e.mix.age()
		e.unflushed.flushEnded()
	}
	e.notify.kick()
}

func (e *Engine) onCompactionEnd(info pebble.CompactionInfo) {
	e.Reclaimer.separation.compactionEnded(info)
	e.notify.kick()
}

// onNotify runs in Open, and then on the notifier's goroutine: Pebble forbids calls into it from its callbacks.
func (e *Engine) onNotify(flushed bool) {
	m := e.db.Metrics()
	e.growth(m)
	sublevels := m.Levels[0].Sublevels
	if e.o.TolerateCorruption { // there is no compaction to wait for
		sublevels = 0
	}
	e.backlog.sublevels.Store(sublevels)
	e.backlog.stalling.Store(m.MemTable.Count >= memTablesHigh)
	e.o.Budget.Recheck()
	e.pressure.high.Store(m.MemTable.Count >= memTablesHigh || sublevels >= l0SublevelsHigh)
	e.pressure.behind.Store(int64(m.MemTable.Size) >= memTablesHigh*e.o.MemTableBytes || sublevels >= l0SublevelsBehind)
	deep := sublevels >= l0SublevelsMax
	wasDeep := e.pressure.deep.Swap(deep)
	if deep && !wasDeep {
		e.pressure.depths.Add(1)
	}
	e.throttle.setSublevels(sublevels) // last, so that Stalled announces the delays
	if flushed && e.o.OnFlush != nil {
		e.o.OnFlush()
	}
}

// notifier is a goroutine that wakes up for kicks; kicks during a call are served by one more.
type notifier struct {
	fn      func(flushed bool)
	flushed atomic.Bool
	wake    chan struct{} // of one element: a kick that finds it full is already served
	quit    chan struct{}
	wg      sync.WaitGroup
}

func (n *notifier) init(fn func(flushed bool)) {
	n.fn, n.wake, n.quit = fn, make(chan struct{}, 1), make(chan struct{})
}

func (n *notifier) start() {
	n.wg.Add(1)
	go func() {
		defer n.wg.Done()
		for {
			select {
			case <-n.wake:
				n.fn(n.flushed.Swap(false))
			case <-n.quit:
				return
			}
		}
	}()
}

func (n *notifier) kick() {
	select {
	case n.wake <- struct{}{}:
	default:
	}
}

// stop waits for a running call.
func (n *notifier) stop() {
	close(n.quit)
	n.wg.Wait()
}
