package engine

import (
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// fakePacer is a pacer to which a client has just written, with a clock that only its sleeps and the test advance.
type fakePacer struct {
	*pacer
	clock, slept time.Duration
	diskIsShort  bool
}

func newFakePacer() *fakePacer {
	f := &fakePacer{clock: time.Hour}
	f.pacer = newPacer(1000, func() bool { return !f.diskIsShort })
	f.now = func() time.Duration { return f.clock }
	f.sleep = func(d time.Duration) {
		f.clock += d
		f.slept += d
	}
	f.committed(1, true)
	return f
}

func TestPacingGivesWay(t *testing.T) {
	for _, c := range []struct {
		name                 string
		change               func(*fakePacer)
		flushes, compactions bool // are paced
	}{
		{"with slack", func(*fakePacer) {}, true, true},
		{"in a long Reclaim", func(f *fakePacer) {
			f.beginReclaim()
			f.clock += reclaimPacedMax
			f.committed(1, true)
		}, true, false},
		{"when only MVCC GC writes", func(f *fakePacer) {
			f.clock += quietAfter
			f.committed(1, false)
		}, false, false},
		{"on a short disk", func(f *fakePacer) { f.diskIsShort = true }, false, false},
		{"when a flush is awaited", func(f *fakePacer) { f.flushes.hurry() }, false, true},
		{"after that wait", func(f *fakePacer) { f.flushes.hurry()() }, true, true},
		{"with a backlog", func(f *fakePacer) { f.backlog.Store(true) }, true, false},
		{"when the next memtable fills", func(f *fakePacer) { f.committed(250, true) }, false, true},
		{"after a late flush", func(f *fakePacer) {
			f.committed(500, true)
			f.flushEnded()
			f.flushBegan()
		}, false, false},
		{"after a pause in the writes", func(f *fakePacer) {
			f.lateFlush.Store(true)
			f.clock += quietAfter + burstGap
			f.committed(1, true)
		}, true, true},
		{"after a flush in time", func(f *fakePacer) {
			f.lateFlush.Store(true)
			f.flushEnded()
		}, true, true},
	} {
		f := newFakePacer()
		c.change(f)
		if flushes, compactions := f.paces(&f.flushes), f.paces(&f.compactions); flushes != c.flushes || compactions != c.compactions {
			t.Errorf("%s: flushes are paced: %v, LSM compactions: %v", c.name, flushes, compactions)
		}
	}
}

func TestPacedJobGetsItsShare(t *testing.T) {
	f := newFakePacer()
	f.compactions.sliceBegan.Store(int64(f.clock))
	for range 1000 {
		f.clock += workSlice / 10
		f.committed(0, true)
		f.rest(&f.compactions)
	}
	if want := 100 * workSlice * restFactor; f.slept != want {
		t.Errorf("slept for %v, want %v", f.slept, want)
	}
}

func openPaced(t *testing.T, fs vfs.FS) *Engine {
	e, err := Open(Options{Dir: "/state", FS: fs, MayPace: func() bool { return true }})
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

func TestAwaitedWorkIsNotPaced(t *testing.T) {
	for _, c := range []struct {
		name    string
		work    func(*Engine) error
		flushes bool // the work waits for them, and otherwise for LSM compactions
		paced   bool
	}{
		{"Flush", (*Engine).Flush, true, false},
		{"Discard", func(e *Engine) error { return e.Discard(mvcc.Span{Start: []byte("k1")}) }, true, false},
		{"ReclaimAll", func(e *Engine) error { return e.Reclaimer.ReclaimAll(t.Context()) }, false, false},
		{"Reclaim", func(e *Engine) error { return e.Reclaimer.Reclaim(t.Context()) }, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var e *Engine
			var observing atomic.Bool
			paced := make(chan bool, 1)
			e = openPaced(t, createdFS{vfs.NewMem(), func(category vfs.DiskWriteCategory) {
				if category == vfs.WriteCategoryUnspecified || (category == memTableFlush) != c.flushes || !observing.Swap(false) {
					return
				}
				class := &e.pacer.compactions
				if c.flushes {
					class = &e.pacer.flushes
				}
				paced <- e.pacer.paces(class)
			}})
			putEvery(t, e, 1, 2, spaceValueBytes)
			collectHalf(t, e)
			e.pacer.quietAt.Store(math.MaxInt64 / 2) // as if clients never stopped writing
			observing.Store(true)
			succeed(t, c.work(e))
			if got := <-paced; got != c.paced {
				t.Errorf("the first job was paced: %v", got)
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
