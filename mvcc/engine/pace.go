package engine

import (
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// A paced job works for workSlice, the resolution of Go's timers, and then sleeps restFactor times as long. With an
	// eighth of a core, a flush takes about a quarter of the time in which 10,000 Kubernetes nodes fill a memtable.
	workSlice  = time.Millisecond
	restFactor = 7
	// quietAfter is the time without a write after which pacing ends. Below ten writes a second, few meet a job.
	quietAfter = 100 * time.Millisecond
	// burstGap is longer than Pebble's write stalls usually are.
	burstGap = time.Second
	// l0SublevelsUnpaced is midway between where Pebble starts an LSM compaction and l0SublevelsBehind.
	l0SublevelsUnpaced = 6
	// reclaimPacedMax lets a Reclaim end well within the five minutes between an API server's compactions.
	reclaimPacedMax = 2 * time.Minute
)

// pacer spreads flushes and LSM compactions over time while clients write. At full speed they compete with the WAL
// for the disk. They also keep Go from polling the network on their processor.
//
// Pacing only uses slack. It ends well before writers would be slowed down, and whenever somebody waits for the work.
type pacer struct {
	memTableBytes int64
	allowed       func() bool
	now           func() time.Duration
	sleep         func(time.Duration)

	flushes, compactions jobClass

	quietAt     atomic.Int64 // a time.Duration
	backlog     atomic.Bool  // of LSM compactions
	deadline    atomic.Int64 // a time.Duration after which the running Reclaim is not paced; zero for none
	duringFlush atomic.Int64 // bytes committed since the last flush began
	// lateFlush is set if the last flush ended with half of the next memtable written.
	lateFlush atomic.Bool
}

// jobClass is shared by the files of one kind of job, because a job writes a table and a blob file in turns.
type jobClass struct {
	waiters    atomic.Int64
	sliceBegan atomic.Int64 // a time.Duration
}

func (c *jobClass) hurry() (done func()) {
	c.waiters.Add(1)
	return func() { c.waiters.Add(-1) }
}

func newPacer(memTableBytes int64, allowed func() bool) *pacer {
	origin := time.Now()
	return &pacer{
		memTableBytes: memTableBytes, allowed: allowed,
		now: func() time.Duration { return time.Since(origin) }, sleep: time.Sleep,
	}
}

// committed records a batch. Only versions are evidence of clients; MVCC GC and positions write none.
func (p *pacer) committed(bytes int64, versions bool) {
	p.duringFlush.Add(bytes)
	if !versions {
		return
	}
	now := p.now()
	quietAt := time.Duration(p.quietAt.Swap(int64(now + quietAfter)))
	if now >= quietAt+burstGap {
		p.lateFlush.Store(false) // it was late for a burst that has ended
	}
}

func (p *pacer) flushBegan() { p.duringFlush.Store(0) }

func (p *pacer) flushEnded() { p.lateFlush.Store(p.duringFlush.Load() >= p.memTableBytes/2) }

// beginReclaim limits the time for which a Reclaim is paced. It might never end while garbage keeps arriving.
func (p *pacer) beginReclaim() (done func()) {
	p.deadline.Store(int64(p.now() + reclaimPacedMax))
	return func() { p.deadline.Store(0) }
}

// paces reports whether jobs of a class should rest now.
func (p *pacer) paces(c *jobClass) bool {
	now, deadline := p.now(), time.Duration(p.deadline.Load())
	switch {
	case c.waiters.Load() > 0 || now >= time.Duration(p.quietAt.Load()):
		return false
	case p.lateFlush.Load():
		return false
	case c == &p.flushes && p.duringFlush.Load() >= p.memTableBytes/4:
		return false
	case c == &p.compactions && (p.backlog.Load() || deadline != 0 && now >= deadline):
		return false
	}
	return p.allowed()
}

// rest sleeps if a job has worked for a slice. A much longer slice was mostly a wait, and counts as two.
func (p *pacer) rest(c *jobClass) {
	worked := p.now() - time.Duration(c.sliceBegan.Load())
	if worked < workSlice {
		return
	}
	if p.paces(c) {
		p.sleep(restFactor * min(worked, 2*workSlice))
	}
	c.sliceBegan.Store(int64(p.now()))
}

// Hurry runs all background work at full speed until done is called.
func (e *Engine) Hurry() (done func()) {
	flushed, compacted := e.pacer.flushes.hurry(), e.pacer.compactions.hurry()
	return func() {
		flushed()
		compacted()
	}
}

// pacedFS lets flushes and LSM compactions rest between the blocks that they write.
type pacedFS struct {
	vfs.FS
	pacer *pacer
}

// Create implements vfs.FS.
func (fs pacedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !holdsBlocks(name) {
		return f, err
	}
	class := &fs.pacer.compactions
	if category == memTableFlush {
		class = &fs.pacer.flushes
	}
	return &pacedFile{File: f, pacer: fs.pacer, class: class}, nil
}

// memTableFlush is the category under which Pebble creates the output of a flush.
const memTableFlush vfs.DiskWriteCategory = "pebble-memtable-flush"

// Unwrap implements vfs.FS.
func (fs pacedFS) Unwrap() vfs.FS { return fs.FS }

type pacedFile struct {
	vfs.File
	pacer *pacer
	class *jobClass
}

func (f *pacedFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	f.pacer.rest(f.class)
	return n, err
}
