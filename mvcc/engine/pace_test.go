package engine

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/internal/background"
	"braid/mvcc"
)

func TestUrgencyOfFlushesAndCompactions(t *testing.T) {
	const routine, planned, urgent = background.Routine, background.Planned, background.Urgent
	for _, c := range []struct {
		name                 string
		change               func(*backlog)
		flushes, compactions background.Urgency
	}{
		{"with slack", func(*backlog) {}, routine, routine},
		{"in a Reclaim", func(b *backlog) {
			b.written.Add(5000)
			b.beginReclaim(100)
			b.written.Add(99)
		}, routine, routine},
		{"in a Reclaim that writes outrun", func(b *backlog) {
			b.beginReclaim(100)
			b.written.Add(100)
		}, urgent, urgent},
		{"after that", func(b *backlog) {
			defer b.beginReclaim(100)()
			b.written.Add(100)
		}, routine, routine},
		{"in a long Reclaim", func(b *backlog) {
			b.beginReclaim(100)
			b.reclaim.Load().overdueAt = time.Now().Add(-time.Second)
		}, planned, planned},
		{"in a stall or on a short disk", func(b *backlog) { b.pressing = func() bool { return true } }, urgent, urgent},
		{"when a move waits for a flush", func(b *backlog) { b.flushes.planned.Add(1) }, planned, routine},
		{"when a merge waits for a flush", func(b *backlog) { b.flushes.urgent.Add(1) }, urgent, routine},
		{"when moves have filled level 0", func(b *backlog) { b.sublevels.Store(l0SublevelsUrgent - 1) }, routine, planned},
		{"before writes are throttled", func(b *backlog) { b.sublevels.Store(l0SublevelsHigh - 1) }, routine, urgent},
		{"when writes have filled level 0", func(b *backlog) {
			b.duringFlush.Store(1000)
			b.flushBegan()
			b.sublevels.Store(l0SublevelsBacklog)
		}, routine, urgent},
		{"when memtables pile up", func(b *backlog) { b.stalling.Store(true) }, urgent, routine},
		{"when the next memtable fills", func(b *backlog) { b.duringFlush.Store(250) }, urgent, routine},
		{"after a late flush", func(b *backlog) {
			b.duringFlush.Store(500)
			b.flushEnded()
			b.flushBegan()
		}, urgent, routine},
		{"after a flush in time", func(b *backlog) {
			b.lateFlush.Store(true)
			b.flushEnded()
		}, routine, routine},
	} {
		b := &backlog{memTableBytes: 1000, pressing: func() bool { return false }}
		c.change(b)
		if flushes, compactions := b.flushUrgency(), b.compactionUrgency(); flushes != c.flushes || compactions != c.compactions {
			t.Errorf("%s: flushes have the urgency %d, and LSM compactions %d", c.name, flushes, compactions)
		}
	}
}

func TestOnlyPlannedMovesWaitForLevel0(t *testing.T) {
	for node, want := range map[background.Urgency]bool{background.Planned: true, background.Repair: false} {
		synctest.Test(t, func(t *testing.T) {
			began, revision := time.Now(), int64(0)
			budget := background.New(background.Config{CPUs: func() float64 { return 1 }, CPUUsed: func() time.Duration { return time.Since(began) }})
			budget.Follow(func() background.Demand {
				revision++
				return background.Demand{Revision: revision, Urgency: node}
			})
			for job := budget.Begin("copy"); budget.HeldBack() == ""; {
				time.Sleep(time.Millisecond)
				succeed(t, job.Pause(t.Context()))
			}
			e := &Engine{o: Options{Budget: budget}}
			e.backlog.pressing = func() bool { return false }
			e.backlog.sublevels.Store(l0SublevelsBacklog)
			if got := e.awaitsCompaction(); got != want {
				t.Errorf("with the urgency %d, a copy waits: %t", node, got)
			}
		})
	}
}

func unpaced(int) error { return nil }

func openPaced(t *testing.T, fs vfs.FS) *Engine {
	e, err := Open(Options{Dir: "/state", FS: fs})
	succeed(t, err)
	t.Cleanup(func() { succeed(t, e.Close()) })
	e.pressure.growing.Store(false) // or the engine begins flushes of its own
	return e
}

// createdFS reports each file that a flush or an LSM compaction creates.
type createdFS struct {
	vfs.FS
	created func(vfs.DiskWriteCategory)
}

func (fs createdFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if holdsBlocks(name) {
		fs.created(category)
	}
	return fs.FS.Create(name, category)
}

func TestOnlyWritesOutrunAReclaim(t *testing.T) {
	e := openPaced(t, vfs.NewMem())
	putEvery(t, e, 1, 2, spaceValueBytes)
	putEvery(t, e, 2, 4, 1)
	defer e.backlog.beginReclaim(1)()
	_, err := collect(t.Context(), e, mvcc.Span{}, 0, 4)
	succeed(t, err)
	if got := e.backlog.reclaimUrgency(); got != background.Routine {
		t.Errorf("after MVCC GC, a Reclaim has the urgency %d", got)
	}
	putEvery(t, e, 2, 5, 1)
	if got := e.backlog.reclaimUrgency(); got != background.Urgent {
		t.Errorf("after further writes, a Reclaim has the urgency %d", got)
	}
}

func TestUrgencyOfAwaitedWork(t *testing.T) {
	for _, c := range []struct {
		name    string
		work    func(*Engine) error
		flushes bool // the work waits for them, and otherwise for LSM compactions
		want    background.Urgency
	}{
		{"Flush", (*Engine).Flush, true, background.Urgent},
		{"PrepareFlush", (*Engine).PrepareFlush, true, background.Planned},
		{"Discard", func(e *Engine) error { return e.Discard(mvcc.Span{Start: []byte("k1")}) }, true, background.Planned},
		{"ReclaimAll", func(e *Engine) error { return e.Reclaimer.ReclaimAll(t.Context()) }, false, background.Planned},
		{"Reclaim", func(e *Engine) error { return e.Reclaimer.Reclaim(t.Context()) }, false, background.Routine},
	} {
		t.Run(c.name, func(t *testing.T) {
			var e *Engine
			var observing atomic.Bool
			urgency := make(chan background.Urgency, 1)
			e = openPaced(t, createdFS{vfs.NewMem(), func(category vfs.DiskWriteCategory) {
				if category == vfs.WriteCategoryUnspecified || (category == memTableFlush) != c.flushes || !observing.Swap(false) {
					return
				}
				if c.flushes {
					urgency <- e.backlog.flushUrgency()
				} else {
					urgency <- e.backlog.compactionUrgency()
				}
			}})
			putEvery(t, e, 1, 2, spaceValueBytes)
			collectHalf(t, e)
			e.flushes.written.Store(e.o.MemTableBytes / 2) // as if the memtable were large
			observing.Store(true)
			succeed(t, c.work(e))
			if len(urgency) == 0 {
				t.Fatal("no job ran")
			}
			if got := <-urgency; got != c.want {
				t.Errorf("the first job had the urgency %d", got)
			}
		})
	}
}

// putRounds overwrites a share of the keys in each round, and waits for its flush and for LSM compaction.
func putRounds(t *testing.T, e *Engine, rounds, keys, valueBytes int) {
	for round := range rounds {
		b := e.NewBatch()
		v := mvcc.Version{Mod: mvcc.Revision(2 + round), Create: 2, Version: int64(1 + round)}
		for i := range keys {
			v.Key = fmt.Appendf(nil, "k%05d", i)
			v.Value = dropValue(v.Key, valueBytes)
			succeed(t, b.Put(&v))
			v.Sub++
		}
		succeed(t, b.Commit(), b.Close(), e.Flush())
		succeed(t, e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	}
}

func TestLargeValuesAreWrittenOnce(t *testing.T) {
	const rounds, roundBytes = 24, 512 << 10
	for _, c := range []struct {
		valueBytes int
		rewritten  bool
	}{{blockBytes, false}, {blockBytes / 4, true}} {
		e := openWithSpace(t, vfs.NewMem(), nil)
		putRounds(t, e, rounds, roundBytes/c.valueBytes, c.valueBytes)
		m := e.Metrics()
		if rewritten := m.CompactedBytes > m.FlushedBytes/3; rewritten != c.rewritten {
			t.Errorf("values of %d bytes: flushed %d bytes, and compacted %d", c.valueBytes, m.FlushedBytes, m.CompactedBytes)
		}
	}
}
