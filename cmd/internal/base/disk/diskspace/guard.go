package diskspace

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/task"
)

const (
	sampleEvery = time.Second
	retryEvery  = 100 * time.Millisecond
	warnEvery   = 30 * time.Second
	// refillAfter keeps the reserve from taking back what it has just released.
	refillAfter = 5 * time.Second
	// These bridge the pause between two attempts of an LSM compaction that does not fit, and of a write.
	refusalMemory = 2 * time.Second
	waitMemory    = 10 * retryEvery
	// copyMemory is the same for a snapshot, which may run for a while before it reaches the limit again.
	copyMemory = time.Minute

	burstBytesMax = 4 << 30
)

// Config describes the file system of one directory.
type Config struct {
	Dir string
	// Locate returns where Dir is now, since it may be moved. Nil leaves it where it was.
	Locate func(dir string) string
	// Headroom replaces the default, unless it is zero.
	Headroom int64
	// Usage measures the file system; nil asks the operating system.
	Usage func(dir string) (Usage, error)
	// Sampled gets a value, if it has room, after each sample that Run takes.
	Sampled chan<- struct{}
	Logger  *zap.Logger
}

// Guard watches one file system and owns the reserve on it. It implements engine.Space and is safe for concurrent use.
type Guard struct {
	cfg                     Config
	status                  atomic.Pointer[Status]
	physical, reserveTarget atomic.Int64
	written                 atomic.Int64 // since the last sample
	wake                    chan struct{}
	patient                 atomic.Bool  // Await may wait
	reclaims                atomic.Int64 // see BeginReclaim
	inFlight                *semaphore.Weighted
	inFlightMax             int64

	mu          sync.Mutex
	lastFull    time.Time // when a write last failed
	lastWait    time.Time // when a write last found the reserve used up
	lastRefusal time.Time // of a rewrite
	lastReserve time.Time // when Maintain last saw a reserve
	refusedCopy time.Time // when a new replica last did not fit
	warned      map[string]time.Time
}

// New takes the first sample. Until Run, a write that the reserve cannot cover fails.
func New(cfg Config) (*Guard, error) {
	if cfg.Usage == nil {
		cfg.Usage = newFileSystem().usage
	}
	if cfg.Locate == nil {
		cfg.Locate = filepath.Clean
	}
	g := &Guard{cfg: cfg, wake: make(chan struct{}, 1), warned: map[string]time.Time{}}
	if err := g.sample(); err != nil {
		return nil, err
	}
	g.inFlightMax = g.Status().BufferBytes()
	g.inFlight = semaphore.NewWeighted(g.inFlightMax)
	return g, nil
}

// fileSystem measures a real file system.
type fileSystem struct {
	statfs func(dir string, out *syscall.Statfs_t) error
	inodes inodeCheck
}

func newFileSystem() *fileSystem { return &fileSystem{statfs: syscall.Statfs} }

func (f *fileSystem) usage(dir string) (Usage, error) {
	u, err := vfs.Default.GetDiskUsage(dir)
	if err != nil {
		return Usage{}, err
	}
	var counts syscall.Statfs_t
	if err := f.statfs(dir, &counts); err != nil {
		return Usage{}, err
	}
	const most = 1 << 61 // elastic file systems report 8 EiB
	available := int64(min(u.AvailBytes, most))
	lacks, err := f.inodes.lacks(dir, uint64(counts.Files), uint64(counts.Ffree))
	return Usage{Capacity: int64(min(u.UsedBytes, most)) + available, Available: available, LacksInodes: lacks}, err
}

// TableBytes is Status.TableBytes for an engine that is written in dir before a node uses it.
func TableBytes(dir string) (int64, error) {
	u, err := newFileSystem().usage(dir)
	return assess(u, 0).TableBytes(), err
}

// Assess returns the state of dir's disk before a node uses it.
func Assess(dir string) (Status, error) {
	u, err := newFileSystem().usage(dir)
	return assess(u, 0), err
}

// Separate reports whether two directories exist and are on different file systems.
func Separate(a, b string) bool {
	var x, y syscall.Stat_t
	return syscall.Stat(a, &x) == nil && syscall.Stat(b, &y) == nil && x.Dev != y.Dev
}

func (g *Guard) dir() string { return g.cfg.Locate(g.cfg.Dir) }

// Status returns the last sample without blocking.
func (g *Guard) Status() Status { return *g.status.Load() }

// Sample measures the disk now. If that fails, the last sample stands.
func (g *Guard) Sample() Status {
	if err := g.sample(); err != nil {
		g.warn("failed to measure free disk space", err)
	}
	return g.Status()
}

func (g *Guard) sample() error {
	usage, err := g.cfg.Usage(g.dir())
	reserve, reserveErr := datadir.ReserveBytes(g.dir())
	if err = errors.Join(err, reserveErr); err != nil {
		return fmt.Errorf("failed to read the disk usage of %s: %w", g.cfg.Dir, err)
	}
	s := assess(usage, g.cfg.Headroom)
	s.Reserve, s.Physical = reserve, g.physical.Load()
	g.status.Store(&s)
	return nil
}

// Wrote counts bytes written to the WAL, so that sampling keeps pace with any write rate.
func (g *Guard) Wrote(bytes int) {
	if g.written.Add(int64(bytes)) >= g.Status().BufferBytes()/4 {
		task.Wake(g.wake)
	}
}

// Admit bounds the bytes of client writes in flight while a burst of them could overrun the headroom.
func (g *Guard) Admit(ctx context.Context, bytes int64) (done func(), err error) {
	if s := g.Status(); s.Capacity == 0 || s.Available > burstBytesMax {
		return func() {}, nil
	}
	if bytes = min(bytes, g.inFlightMax); !g.inFlight.TryAcquire(bytes) {
		if err := g.inFlight.Acquire(ctx, bytes); err != nil {
			return nil, err
		}
	}
	return func() { g.inFlight.Release(bytes) }, nil
}

// Run samples the disk and maintains the reserve until ctx ends, which also fails the writes that wait for space.
// sizes returns the node's bytes on this disk; it may block while such a write waits.
func (g *Guard) Run(ctx context.Context, sizes func() (wal, engine int64)) {
	g.patient.Store(true)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer g.patient.Store(false)
	wg.Go(func() {
		for ctx.Err() == nil {
			g.Maintain(sizes())
			select {
			case <-ctx.Done():
			case <-time.After(sampleEvery):
			}
		}
	})
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for level := OK; ctx.Err() == nil; {
		g.written.Store(0)
		if s := g.Sample(); s.Level != level {
			level = s.Level
			g.logLevel(s)
		}
		task.Wake(g.cfg.Sampled)
		select {
		case <-ctx.Done():
		case <-tick.C:
		case <-g.wake:
		}
	}
}

func (g *Guard) logLevel(s Status) {
	switch {
	case s.Level == OK:
		g.cfg.Logger.Info("disk space is sufficient again", g.fields(s)...)
	case s.Level == Filling:
		g.warn("disk space is low", nil)
	case s.LacksInodes:
		g.warn("disk is nearly out of inodes; delete other files from its file system, then disarm NOSPACE", nil)
	default:
		g.warn("disk is nearly full; free space or delete, compact and defragment, then disarm NOSPACE", nil)
	}
}

// Maintain fits the reserve to the node's size.
func (g *Guard) Maintain(wal, engine int64) {
	g.physical.Store(wal + engine)
	s := g.Sample()
	target := reserveFor(s.Capacity, wal, engine)
	g.reserveTarget.Store(target)
	g.mu.Lock()
	inUse := time.Since(g.lastFull) < refillAfter
	seen := g.lastReserve
	g.mu.Unlock()
	// Whoever deleted the reserve may be emptying the directory, as kubeadm reset does, and needs it to stay empty.
	if s.Reserve == 0 && !seen.IsZero() && (time.Since(seen) < refillAfter || datadir.IsEmpty(g.dir())) {
		return
	}
	if size := s.nextReserve(target); size != s.Reserve && !inUse {
		if err := datadir.SetReserve(g.dir(), size); err != nil {
			g.warn("failed to resize the disk reserve", err)
		}
		g.stamp(&g.lastReserve) // the file counts even where it reserves nothing, as on ZFS
		g.Sample()
	} else if s.Reserve > 0 {
		g.stamp(&g.lastReserve)
	}
}

// Await is called when a write has found the disk full. It releases part of the reserve or else waits briefly, and
// reports whether to try again.
func (g *Guard) Await(bytes int64) bool {
	// Releasing the reserve frees no inode. A write that is larger than the free space needs it all the same.
	if s := g.Sample(); s.LacksInodes && bytes < s.Available {
		return g.wait("disk is out of inodes; writes wait until files are deleted from its file system", nil)
	}
	g.stamp(&g.lastFull)
	released, err := datadir.ReleaseReserve(g.dir(), bytes)
	g.Sample()
	if !released {
		return g.wait("disk is full and the reserve is used up; writes wait until space is freed", err)
	}
	g.warn("disk is full; using the reserve", nil)
	return true
}

// wait pauses a write that cannot be helped, and reports whether to try again.
func (g *Guard) wait(message string, err error) bool {
	if !g.patient.Load() {
		return false
	}
	g.warn(message, err)
	g.stamp(&g.lastWait)
	time.Sleep(retryEvery)
	return true
}

// Allows reports whether an LSM compaction or an incoming snapshot may write more.
func (g *Guard) Allows(bytes int64, temporary bool) bool {
	ok := g.Sample().allows(bytes, temporary, reserveKept(g.reserveTarget.Load(), g.reclaims.Load() > 0))
	if !ok {
		if temporary {
			g.stamp(&g.lastRefusal)
		} else {
			g.stamp(&g.refusedCopy)
		}
		g.warn("not enough disk space for an LSM compaction or an incoming snapshot; it will be retried", nil)
	}
	return ok
}

// SpareForDeletions returns the bytes that tombstones and their removal may take. Half of the reserve is among them,
// so that keys can be deleted on a disk that another program has filled.
func (g *Guard) SpareForDeletions() int64 {
	s := g.Sample()
	if s.Capacity == 0 {
		return math.MaxInt64
	}
	return s.Available + s.Reserve - g.reserveTarget.Load()/2
}

// BeginReclaim lets rewrites use more of the reserve until end is called.
func (g *Guard) BeginReclaim() (end func()) {
	g.reclaims.Add(1)
	return func() { g.reclaims.Add(-1) }
}

// Blocks reports whether writes wait for space: directly, or in an engine that is stalled because its LSM compactions
// do not fit.
func (g *Guard) Blocks(now time.Time, engineStalled bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return now.Sub(g.lastWait) < waitMemory || engineStalled && now.Sub(g.lastRefusal) < refusalMemory
}

// RefusesCopies reports whether a new replica has recently not fit.
func (g *Guard) RefusesCopies(now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return now.Sub(g.refusedCopy) < copyMemory
}

func (g *Guard) stamp(t *time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	*t = time.Now()
}

// Short reports that a large LSM compaction could bring the disk to its headroom.
func (g *Guard) Short() bool {
	s := g.Status()
	return s.Level != OK || s.Capacity > 0 && s.Available/3 < s.Headroom
}

// warn logs each message at most once in warnEvery.
func (g *Guard) warn(message string, err error) {
	g.mu.Lock()
	due := time.Since(g.warned[message]) >= warnEvery
	if due {
		g.warned[message] = time.Now()
	}
	g.mu.Unlock()
	if due {
		g.cfg.Logger.Warn(message, append(g.fields(g.Status()), zap.Error(err))...)
	}
}

func (g *Guard) fields(s Status) []zap.Field {
	return []zap.Field{zap.String("dir", g.cfg.Dir), zap.Int64("available-bytes", s.Available),
		zap.Int64("headroom-bytes", s.Headroom), zap.Int64("reserve-bytes", s.Reserve)}
}
