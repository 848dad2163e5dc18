// Package engine implements mvcc.Store over one Pebble per store, without Pebble's own log: the
// raft logs are the log.
//
// It is the state of all replicas of a node: versions of keys, the revision index (which event
// happened at which revision), and the applied position of every group. It is not durable by
// itself: a batch is visible at once and survives a crash once a flush has covered it, and what a
// crash leaves is a prefix of the batches in commit order, positions included. It knows no raft,
// no clock and no network, and does not check that a read lies above a compaction floor: who
// pins what is the caller's knowledge (C1, C2).
//
// The life of an Engine: Open, many batches and reads from any goroutine, OnFlush after each
// flush so that logs can be cut at DurablePosition (D6), GCRanges, Snapshot/Export on one node and
// Import/Install on another (D3), Migrate for old data, Close, which flushes. The Engine owns one
// goroutine besides Pebble's; Close waits for it.
package engine

import (
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"braid/internal/background"
	"braid/mvcc"
	"braid/mvcc/engine/internal/summary"
	"braid/mvcc/storedcount"
)

// Options configure an Engine. Zero means the default.
type Options struct {
	// Dir holds Pebble's files, a FORMAT file, and import-* folders while snapshots come in.
	Dir string
	// FS is the file system; nil is the operating system's.
	FS vfs.FS
	// CacheBytes is what the cache of uncompressed blocks has while one memtable waits for its
	// flush; it has more while none does, and less while several do. Default 128 MiB.
	CacheBytes int64
	// SummaryBytes bounds the summaries of the revision index (W8), which are on Go's heap. Default CacheBytes/8.
	SummaryBytes int64
	// MemTableBytes is the size at which a memtable is flushed; up to four exist. Default 64 MiB.
	MemTableBytes int64
	// BucketKeys is the size of a new bucket of the stored counts. Default 4,096.
	BucketKeys int64
	// Logger gets Pebble's messages: errors as errors, all else as debug. Default none.
	Logger *zap.Logger
	// OnFlush is called after each flush, one call at a time, from a goroutine of the engine.
	// Flushes that end close together may share a call. It may read the engine.
	OnFlush func()
	// OnCommit is called after a batch is committed, with the time since NewBatch and the time that Commit took.
	OnCommit func(total, commit time.Duration)
	// OnFatal is called once, from any goroutine, when the engine can no longer promise to keep
	// what it accepted (a failed write or sync, damage). The node must stop. When Pebble cannot
	// go on at all the engine panics after OnFatal returns; without OnFatal it always panics.
	OnFatal func(error)
	// ReturnFailures replaces OnFatal in offline tools: Commit, Flush and Close return the error.
	ReturnFailures bool
	// OnCorrupt is called once, before OnFatal, when a read or background work finds damage. It must not use the engine.
	OnCorrupt func(error)
	// TolerateCorruption opens a damaged store for what is still readable. Damage then fails only the reads that meet
	// it, and automatic LSM compaction is off.
	TolerateCorruption bool
	// Space rations the disk. Without it a full disk is fatal.
	Space Space
	// TableBytesMax limits the size of tables. An LSM compaction needs free space for about ten. Default none.
	TableBytesMax int64
	// Budget paces flushes, LSM compactions, exports and imports. Default none.
	Budget *background.Budget
	// LogIsShort reports whether the log's disk is short of space, which only a flush can free. It must not block.
	LogIsShort func() bool
}

const (
	cacheBytesDefault    = 128 << 20
	memTableBytesDefault = 64 << 20
	memTablesMax         = 4  // Pebble stops writes when so many wait for their flush
	l0SublevelsMax       = 24 // with so many layers for reads to look into, the throttle is at its lowest rate
	// l0SublevelsStop makes Pebble stop writes. The throttle counts bytes, so it does not slow the tiny flushes of splits
	// and snapshots. This leaves room for a minute of one a second, while long LSM compactions keep level 0 waiting.
	l0SublevelsStop = l0SublevelsHigh + 60
)

// valuesApart says which values have files of their own. Merging moves keys then, and few values, so that less
// is written for each byte put.
//
// What is merged from tables with more such files than MaxBlobReferenceDepth has its values written anew, in the
// order of keys. The more are allowed, the less is written and the longer a range takes that reads them all.
// No larger depth that was measured keeps ranges within a tenth of their time; see docs/design/storage.md.
//
// A file with dead values can be rewritten at any age, even if the clock was set back. Pebble has no timer, so an
// idle store would never return to a file that was too young.
var valuesApart = pebble.ValueSeparationPolicy{
	Enabled:               true,
	MinimumSize:           256, // bytes
	MaxBlobReferenceDepth: 10,
	RewriteMinimumAge:     math.MinInt64,
	TargetGarbageRatio:    0.2,
}

// WithDefaults returns the options with every zero replaced.
func (o Options) WithDefaults() Options {
	if o.FS == nil {
		o.FS = privateFS{vfs.Default}
	}
	if o.CacheBytes == 0 {
		o.CacheBytes = cacheBytesDefault
	}
	if o.SummaryBytes == 0 {
		o.SummaryBytes = o.CacheBytes / summaryShare
	}
	if o.MemTableBytes == 0 {
		o.MemTableBytes = memTableBytesDefault
	}
	if o.BucketKeys == 0 {
		o.BucketKeys = bucketKeysDefault
	}
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	return o
}

// Validate reports options that cannot work.
func (o Options) Validate() error {
	switch {
	case o.Dir == "":
		return errors.New("engine: no directory")
	case o.CacheBytes < 0 || o.SummaryBytes < 0 || o.MemTableBytes < 0:
		return errors.New("engine: negative size")
	case o.MemTableBytes > 0 && o.MemTableBytes < 16<<10:
		return fmt.Errorf("engine: a memtable of %d bytes is too small", o.MemTableBytes)
	}
	return nil
}

// Engine is an open store. All methods may be called from any goroutine until Close.
type Engine struct {
	reader // reads of the latest state

	o    Options
	db   *pebble.DB
	popt *pebble.Options
	// opened is set once pebble.Open has returned.
	opened atomic.Bool

	logical atomic.Int64 // totals.bytes; as durable as what it counts
	live    atomic.Int64 // totals.keys
	maxMod  atomic.Int64 // no index record is above it (R1's fast path)

	slots     usedSlots
	summaries *summary.Cache // of the revision index
	counts    *storedcount.Table

	iterators atomic.Int64 // that reads of the latest state have opened
	rewritten atomic.Int64 // bytes of files of values that were written for what was dead in older ones

	diskOps  diskOps
	pressure pressure
	throttle throttle
	backlog  backlog
	flushes  flushes
	notify   notifier

	corruptOnce sync.Once
	fatalOnce   sync.Once
	fatal       chan struct{} // closed after the first fatal error
	fatalErr    error         // set before that

	installs  installs // keeps GC away from spans that are being replaced
	mix       valueMix
	unflushed unflushed

	rewriting sync.Mutex // held by a chunk of MVCC GC or of the migration, from its reads to its commit
	migration migration

	gc        gcLimits
	importSeq atomic.Uint64 // names of import folders

	Needed    *NeededFiles
	Reclaimer *Reclaimer
}

var _ mvcc.Store = (*Engine)(nil)

var keyTotals = []byte{spaceMeta, 't', 'o', 't', 'a', 'l', 's'}

// Open opens the store in o.Dir, creating it when the directory is empty or missing. It raises an older directory to
// the current format; Inspect and Fork leave one unchanged.
func Open(o Options) (*Engine, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	o = o.WithDefaults()
	if err := o.FS.MkdirAll(o.Dir, 0o755); err != nil {
		return nil, fmt.Errorf("engine: create %s: %w", o.Dir, err)
	}
	format, err := checkFormat(o.FS, o.Dir)
	if err != nil {
		return nil, err
	}
	if err := removeImports(o.FS, o.Dir); err != nil {
		return nil, err
	}
	needed, err := trackNeeded(o.FS, o.Dir)
	if err != nil {
		return nil, err
	}
	e := &Engine{o: o, Needed: needed, fatal: make(chan struct{}), gc: gcLimits{gcVisitsMax, gcRemovesMax}}
	e.Reclaimer = &Reclaimer{engine: e, separation: newSeparation()}
	e.o.FS = timedFS{withSpace(needed, o.Space), &e.diskOps}
	e.pressure.growing.Store(true)
	e.unflushed.stride = sampleStride(o.MemTableBytes)
	e.backlog.memTableBytes = o.MemTableBytes
	e.backlog.pressing = func() bool {
		return e.pressure.stalls.Load() > 0 || e.spaceIsShort() || o.LogIsShort != nil && o.LogIsShort()
	}
	e.notify.init(e.onNotify)
	e.popt = e.pebbleOptions()
	db, err := pebble.Open(o.Dir, e.popt)
	if err != nil {
		return nil, fmt.Errorf("engine: open %s: %w", o.Dir, err)
	}
	e.db, e.Reclaimer.db = db, db
	e.opened.Store(true)
	e.summaries = summary.NewCache(e.walkRun, int(o.SummaryBytes))
	e.reader = reader{src: dbSource{db, &e.iterators}, waste: new(waste)}
	if o.OnCorrupt != nil {
		e.reportTo = e
	}
	if err := e.load(); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	if err := e.beginMigration(format); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	e.onNotify(false) // the last run may have left a backlog
	e.notify.start()
	return e, nil
}

// load reads the state that lives in memory.
func (e *Engine) load() error {
	if err := e.migration.load(e.db); err != nil {
		return fmt.Errorf("engine: state of the migration: %w", err)
	}
	enc, closer, err := e.db.Get(keyTotals)
	if err == nil {
		t, err := decodeSum(enc)
		if err = errors.Join(err, closer.Close()); err != nil {
			return fmt.Errorf("engine: totals: %w", err)
		}
		e.count(t)
	} else if !errors.Is(err, pebble.ErrNotFound) {
		return fmt.Errorf("engine: totals: %w", err)
	}
	it, err := e.db.NewIter(&pebble.IterOptions{
		LowerBound: []byte{spaceIndex}, UpperBound: []byte{spaceIndex + 1}})
	if err != nil {
		return fmt.Errorf("engine: last revision: %w", err)
	}
	if it.Last() {
		var rev mvcc.Revision
		if rev, _, err = decodeIndexKey(it.Key()); err == nil {
			e.foreignSlots(int64(rev))
		}
	}
	if err = errors.Join(err, it.Close()); err != nil {
		return fmt.Errorf("engine: last revision: %w", err)
	}
	if err := (countStore{e}).load(); err != nil {
		return fmt.Errorf("engine: stored counts: %w", err)
	}
	return nil
}

func (e *Engine) pebbleOptions() *pebble.Options {
	paced := e.paceFiles(bufferedFS{e.o.FS})
	po := &pebble.Options{
		FS:       openingFS{markerFS{paced}, &e.opened},
		Comparer: comparer,
		Merger:   sumMerger,
		// Pinned: Open upgrades the directory to this format, after which older builds cannot read it.
		FormatMajorVersion:          pebble.FormatValueSeparation,
		MaxOpenFiles:                OpenFilesMax(),
		DisableWAL:                  true,
		CacheSize:                   e.o.MemoryBytes(),
		MemTableSize:                uint64(e.o.MemTableBytes),
		MemTableStopWritesThreshold: memTablesMax,
		// Four layers of L0 go down together, into a level of about their size: the fewer, and the smaller
		// that level, the more is written for each byte. Pebble counts a layer twice.
		// Eight at a time write only 3% less, and make gets search more levels under load.
		L0CompactionThreshold: 8,
		L0StopWritesThreshold: l0SublevelsStop,
		LBaseMaxBytes:         max(4*e.o.MemTableBytes, 1<<20),
		CompactionConcurrencyRange: func() (int, int) {
			// Pebble goes beyond one only while it is behind. Large machines then give it half of their cores.
			cores := runtime.GOMAXPROCS(0)
			return 1, max(min(cores-1, 4), min(cores/2, 16), 2)
		},
		Logger: pebbleLogger{e},
		EventListener: &pebble.EventListener{
			BackgroundError: func(err error) {
				if errors.Is(err, ErrNoRoom) {
					e.Reclaimer.refuse(err)
				} else {
					e.fail(fmt.Errorf("engine: background work: %w", err))
				}
			},
			FlushBegin:         e.onFlushBegin,
			FlushEnd:           e.onFlushEnd,
			BlobFileRewriteEnd: e.onBlobRewrite,
			CompactionBegin:    func(c pebble.CompactionInfo) { e.Reclaimer.separation.compactionBegan(c, e.spaceIsShort()) },
			CompactionEnd:      e.onCompactionEnd,
			WriteStallBegin:    e.onStallBegin,
			WriteStallEnd:      e.onStallEnd,
		},
	}
	po.Experimental.ShortAttributeExtractor = valueAttribute
	po.Experimental.ValueSeparationPolicy = e.valuePolicy
	layOutTables(po, e.o)
	e.detectCorruption(po)
	po.EnsureDefaults()
	return po
}

// Close flushes and closes. No other call may be running or follow.
func (e *Engine) Close() error {
	defer e.await(&e.backlog.compactions.urgent)()
	defer e.await(&e.backlog.flushes.urgent)()
	err := e.Flush()
	e.notify.stop()
	return errors.Join(err, e.db.Close())
}

// awaitRoom keeps a writer out of Pebble's write stall, which never ends while flushes fail.
// It polls because asking Pebble for a flush enters that stall too.
func (e *Engine) awaitRoom() error {
	for {
		select {
		case <-e.fatal:
			return e.fatalErr
		default:
		}
		if int64(e.db.Metrics().MemTable.Size) < memTablesHigh*e.o.MemTableBytes {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// fail reports the first fatal error.
func (e *Engine) fail(err error) {
	e.fatalOnce.Do(func() {
		e.o.Logger.Error("state engine failed", zap.Error(err))
		e.fatalErr = err
		close(e.fatal)
		if e.o.ReturnFailures {
			return
		}
		if e.o.OnFatal == nil {
			panic(err)
		}
		e.o.OnFatal(err)
	})
}

// pebbleLogger hands Pebble's messages on.
type pebbleLogger struct{ e *Engine }

func (l pebbleLogger) Infof(format string, args ...any) {
	if ce := l.e.o.Logger.Check(zap.DebugLevel, "pebble"); ce != nil {
		ce.Write(zap.String("event", strings.TrimSpace(fmt.Sprintf(format, args...))))
	}
}

func (l pebbleLogger) Errorf(format string, args ...any) {
	l.e.o.Logger.Error("pebble", zap.String("event", fmt.Sprintf(format, args...)))
}

// Fatalf must not return: Pebble calls it where it cannot go on, with locks held.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	err := fmt.Errorf("engine: "+format, args...)
	l.e.fail(err)
	panic(err)
}

// isNotExist covers the file systems of tests as well.
func isNotExist(err error) bool { return errors.Is(err, os.ErrNotExist) }
