package engine

import (
	"runtime"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// A paced job works for workSlice, the resolution of Go's timers, and then sleeps restFactor times as long. With an
	// eighth of a core, a flush takes about a quarter of the time in which 10,000 Kubernetes nodes fill a memtable.
	workSlice  = time.Millisecond
	restFactor = 7
	// unlinkBytesPerSecond is several times what paced jobs write, so obsolete files do not pile up.
	unlinkBytesPerSecond = 128 << 20
	// quietAfter is the time without a write after which pacing ends. Below ten writes a second, few meet a job.
	quietAfter = 100 * time.Millisecond
	// burstGap is longer than Pebble's write stalls usually are.
	burstGap = time.Second
	// l0SublevelsUnpaced is midway between where Pebble starts an LSM compaction and l0SublevelsBehind.
	l0SublevelsUnpaced = 6
	// obsoleteFilesUnpaced is far below the 1,000 queued deletion jobs at which Pebble blocks flushes.
	obsoleteFilesUnpaced = 256
	// reclaimPacedMax lets a Reclaim end well within the five minutes between an API server's compactions.
	reclaimPacedMax = 2 * time.Minute
	// yieldProcsMax is the largest GOMAXPROCS at which flushes and compactions can occupy every processor.
	yieldProcsMax = 5
	// yieldEveryWrites counts Pebble's writes, each of which is a block, or 4 KiB of compressed ones.
	yieldEveryWrites = 2
	// hurriedYieldEvery makes a job that somebody waits for work for about a workSlice between yields. On a saturated
	// node, each yield puts it behind all requests.
	hurriedYieldEvery = 64
)

// pacer spreads flushes, LSM compactions and file deletions over time while clients write. At full speed they compete
// with the WAL for the disk. They also keep Go from polling the network on their processor, even if they yield it.
//
// Pacing only uses slack. It ends well before writers would be slowed down, and whenever somebody waits for the work.
type pacer struct {
	memTableBytes int64
	allowed       func() bool
	now           func() time.Duration
	sleep         func(time.Duration)

	flushes, compactions jobClass

	quietAt     atomic.Int64 // a time.Duration
	backlog     atomic.Bool  // of LSM compactions or deletions
	deadline    atomic.Int64 // a time.Duration after which the running Reclaim is not paced; zero for none
	duringFlush atomic.Int64 // bytes committed since the last flush began
	// lateFlush is set if the last flush ended with half of the next memtable written.
	lateFlush atomic.Bool

	hurriedYields atomic.Int64 // that were due during Hurry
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

// mayYield is asked each time that a job is due to yield its processor.
func (p *pacer) mayYield() bool {
	return p.compactions.waiters.Load() == 0 || p.hurriedYields.Add(1)%hurriedYieldEvery == 0
}

// beforeUnlink spreads deletions. Each frees pages, and may make the disk discard blocks while the WAL waits.
func (p *pacer) beforeUnlink(bytes int64) {
	due := p.now() + time.Duration(float64(bytes)/unlinkBytesPerSecond*float64(time.Second))
	for p.paces(&p.compactions) {
		left := due - p.now()
		if left <= 0 {
			return
		}
		p.sleep(min(left, reclaimPoll))
	}
}

// Hurry runs all background work at full speed until done is called.
func (e *Engine) Hurry() (done func()) {
	flushed, compacted := e.pacer.flushes.hurry(), e.pacer.compactions.hurry()
	return func() {
		flushed()
		compacted()
	}
}

// pacedFS interrupts flushes and compactions each time that they have written a few blocks. They rest if the pacer
// says so. On a small machine they also yield, or a request would wait for Go's preemption, which takes 10 ms, at each
// of the dozen goroutines that it passes. They stop yielding while they are behind, to avoid a write stall,
// and yield rarely during Hurry.
type pacedFS struct {
	vfs.FS
	pacer  *pacer
	behind *atomic.Bool
	// valueBytes were added to blocks since the last yield.
	valueBytes *atomic.Int64
}

func (fs pacedFS) yield() {
	fs.valueBytes.Store(0)
	if !fs.behind.Load() && runtime.GOMAXPROCS(0) <= yieldProcsMax && fs.pacer.mayYield() {
		runtime.Gosched()
	}
}

// countValues also yields by the size of values before compression: one write can hold dozens of compressed blocks.
// The extractor is Pebble's only call for each value that it separates from its key.
func (fs pacedFS) countValues(extract pebble.ShortAttributeExtractor) pebble.ShortAttributeExtractor {
	return func(key []byte, prefixLen int, value []byte) (pebble.ShortAttribute, error) {
		if fs.valueBytes.Add(int64(len(value))) >= yieldEveryWrites*blockBytes {
			fs.yield()
		}
		return extract(key, prefixLen, value)
	}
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
	return &pacedFile{File: f, fs: fs, class: class}, nil
}

// memTableFlush is the category under which Pebble creates the output of a flush.
const memTableFlush vfs.DiskWriteCategory = "pebble-memtable-flush"

// Remove implements vfs.FS.
func (fs pacedFS) Remove(name string) error {
	if holdsBlocks(name) && fs.pacer.paces(&fs.pacer.compactions) {
		// A file of unknown size is removed at once, and Remove reports what is wrong with it.
		if info, err := fs.Stat(name); err == nil {
			fs.pacer.beforeUnlink(info.Size())
		}
	}
	return fs.FS.Remove(name)
}

// Unwrap implements vfs.FS.
func (fs pacedFS) Unwrap() vfs.FS { return fs.FS }

type pacedFile struct {
	vfs.File
	fs     pacedFS
	class  *jobClass
	writes int
}

func (f *pacedFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	f.writes++
	if f.writes%yieldEveryWrites == 0 {
		f.fs.pacer.rest(f.class)
		f.fs.yield()
	}
	return n, err
}
