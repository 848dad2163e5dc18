package engine

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/internal/background"
)

const (
	// l0SublevelsBacklog is midway between where Pebble starts an LSM compaction and l0SublevelsBehind.
	l0SublevelsBacklog = 6
	// l0SublevelsUrgent leaves room for the flushes of a few moves before writes are slowed down.
	l0SublevelsUrgent = l0SublevelsHigh - 3
	// reclaimRoutineMax lets a Reclaim end well within the five minutes between an API server's compactions.
	reclaimRoutineMax = 2 * time.Minute
)

// backlog says how urgent flushes and LSM compactions are. They are routine while they keep up, and urgent well before
// writers would be slowed down.
type backlog struct {
	memTableBytes int64
	pressing      func() bool // Pebble has stopped writes, or disk space is short

	flushes, compactions waiters

	sublevels   atomic.Int32
	stalling    atomic.Bool  // memtables or flushable ingests are piling up
	written     atomic.Int64 // logical bytes of batches, and so without received copies
	reclaim     atomic.Pointer[runningReclaim]
	duringFlush atomic.Int64 // bytes committed since the last flush began
	fullFlush   atomic.Bool  // the last flush had at least half of a memtable
	// lateFlush is set if the last flush ended with half of the next memtable written.
	lateFlush atomic.Bool
}

// runningReclaim says when a Reclaim stops being routine.
type runningReclaim struct {
	overdueAt time.Time
	outrunAt  int64 // of backlog.written
}

// waiters counts who waits for one kind of job.
type waiters struct{ planned, urgent atomic.Int64 }

func (w *waiters) urgency() background.Urgency {
	switch {
	case w.urgent.Load() > 0:
		return background.Urgent
	case w.planned.Load() > 0:
		return background.Planned
	}
	return background.Routine
}

func (b *backlog) flushBegan() { b.fullFlush.Store(b.duringFlush.Swap(0) >= b.memTableBytes/2) }

func (b *backlog) flushEnded() { b.lateFlush.Store(b.duringFlush.Load() >= b.memTableBytes/2) }

// beginReclaim takes the bytes of garbage that would be worth another Reclaim.
func (b *backlog) beginReclaim(worthBytes int64) (done func()) {
	b.reclaim.Store(&runningReclaim{overdueAt: time.Now().Add(reclaimRoutineMax), outrunAt: b.written.Load() + worthBytes})
	return func() { b.reclaim.Store(nil) }
}

// reclaimUrgency applies to flushes and LSM compactions, since a Reclaim waits for both. If the writes since its start
// can make the garbage for another one, it has fallen behind, and the files would grow.
func (b *backlog) reclaimUrgency() background.Urgency {
	switch r := b.reclaim.Load(); {
	case r == nil:
	case b.written.Load() >= r.outrunAt:
		return background.Urgent
	case time.Now().After(r.overdueAt):
		return background.Planned
	}
	return background.Routine
}

func (b *backlog) flushUrgency() background.Urgency {
	if b.lateFlush.Load() || b.stalling.Load() || b.duringFlush.Load() >= b.memTableBytes/4 || b.pressing() {
		return background.Urgent
	}
	return max(b.flushes.urgency(), b.reclaimUrgency())
}

// compactionUrgency lets level 0 grow deeper if moves fill it. Each adds small tables that overlap the whole revision
// index, so one LSM compaction for several moves costs about as much as one for each.
func (b *backlog) compactionUrgency() background.Urgency {
	sublevels, awaited := b.sublevels.Load(), max(b.compactions.urgency(), b.reclaimUrgency())
	switch {
	case sublevels >= l0SublevelsUrgent, sublevels >= l0SublevelsBacklog && (b.fullFlush.Load() || b.lateFlush.Load()), b.pressing():
		return background.Urgent
	case sublevels >= l0SublevelsBacklog:
		return max(background.Planned, awaited)
	}
	return awaited
}

// await counts a waiter until done is called.
func (e *Engine) await(count *atomic.Int64) (done func()) {
	count.Add(1)
	e.o.Budget.Recheck()
	return func() { count.Add(-1) }
}

// Expedite gives flushes and LSM compactions the whole background budget, until done is called.
func (e *Engine) Expedite() (done func()) {
	flushed, compacted := e.await(&e.backlog.flushes.planned), e.await(&e.backlog.compactions.planned)
	return func() {
		flushed()
		compacted()
	}
}

// paceCopy paces an export, an import or a drop. frees reports whether it gives space back to this disk.
func (e *Engine) paceCopy(frees func() bool) *background.Job {
	return e.o.Budget.BeginWith("copy", func() background.Urgency {
		if frees() && e.spaceIsShort() {
			return background.Urgent
		}
		return background.Planned
	})
}

// pacedFS lets flushes and LSM compactions pause between the blocks that they write. The files of one kind share a job,
// because Pebble writes a table and a blob file in turns.
type pacedFS struct {
	vfs.FS
	flushes, compactions *background.Job
}

func (e *Engine) paceFiles(fs vfs.FS) pacedFS {
	return pacedFS{fs, e.o.Budget.BeginWith("flush", e.backlog.flushUrgency), e.o.Budget.BeginWith("lsm-compaction", e.backlog.compactionUrgency)}
}

// Create implements vfs.FS.
func (fs pacedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !holdsBlocks(name) {
		return f, err
	}
	job := fs.compactions
	if category == memTableFlush {
		job = fs.flushes
	}
	job.Resume()
	return &pacedFile{f, job}, nil
}

// memTableFlush is the category under which Pebble creates the output of a flush.
const memTableFlush vfs.DiskWriteCategory = "pebble-memtable-flush"

// Unwrap implements vfs.FS.
func (fs pacedFS) Unwrap() vfs.FS { return fs.FS }

type pacedFile struct {
	vfs.File
	job *background.Job
}

func (f *pacedFile) Write(p []byte) (int, error) {
	if err := f.job.Pause(context.Background()); err != nil {
		return 0, err
	}
	return f.File.Write(p)
}
