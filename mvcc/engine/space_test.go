package engine

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"braid/mvcc"
)

type testSpace struct {
	waits   atomic.Int64
	allowed atomic.Int64 // calls of Allows that will pass
}

func (s *testSpace) Await(int64) bool        { s.waits.Add(1); return true }
func (s *testSpace) Allows(int64, bool) bool { return s.allowed.Add(-1) >= 0 }
func (s *testSpace) Short() bool             { return false }

func succeed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func openWithSpace(t *testing.T, fs vfs.FS, space Space) *Engine {
	t.Helper()
	e, err := Open(Options{Dir: "/", FS: fs, Space: space, OnFatal: func(err error) { t.Error(err) }})
	succeed(t, err)
	t.Cleanup(func() { succeed(t, e.Close()) })
	return e
}

const spaceKeys, spaceValueBytes = 200, 16 << 10

// putEvery writes every step-th key at one revision, and flushes.
func putEvery(t *testing.T, e *Engine, step int, rev mvcc.Revision, size int) {
	t.Helper()
	b := e.NewBatch()
	v := mvcc.Version{Mod: rev, Create: 2, Version: int64(rev - 1)}
	for i := 0; i < spaceKeys; i += step {
		v.Key = fmt.Appendf(nil, "k%03d", i)
		v.Value = dropValue(v.Key, size)
		succeed(t, b.Put(&v))
		v.Sub++
	}
	succeed(t, b.Commit(), b.Close(), e.Flush())
}

func collectHalf(t *testing.T, e *Engine) {
	t.Helper()
	putEvery(t, e, 2, 4, 1)
	_, err := collect(t.Context(), e, mvcc.Span{}, 0, 4)
	succeed(t, err)
}

func checkHalfIsLeft(t *testing.T, e *Engine) {
	t.Helper()
	// Pebble's statistics collector may pin obsolete files for a moment.
	var size int64
	for deadline := time.Now().Add(time.Minute); size == 0 || size > spaceKeys*spaceValueBytes*52/100; time.Sleep(reclaimPoll) {
		if time.Now().After(deadline) {
			t.Fatalf("%d of %d bytes remain", size, spaceKeys*spaceValueBytes)
		}
		names, err := e.o.FS.List("/")
		succeed(t, err)
		size = 0
		for _, name := range names {
			if info, err := e.o.FS.Stat("/" + name); err == nil {
				size += info.Size()
			}
		}
	}
	intact := 0
	succeed(t, e.Events(t.Context(), 0, mvcc.Latest, mvcc.Span{}, func(v *mvcc.Version) error {
		if string(v.Value) == string(dropValue(v.Key, spaceValueBytes)) {
			intact++
		}
		return nil
	}))
	if worth, err := e.Reclaimer.worthReclaiming(); intact != spaceKeys/2 || worth || err != nil {
		t.Errorf("%d values are intact; more to reclaim: %v, %v", intact, worth, err)
	}
}

func TestReclaimAfterGC(t *testing.T) {
	for _, restart := range []bool{false, true} {
		fs := vfs.NewCrashableMem()
		e := openWithSpace(t, fs, nil)
		putEvery(t, e, 1, 2, spaceValueBytes)
		succeed(t, e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
		if collectHalf(t, e); restart {
			succeed(t, e.Flush())
			e = openWithSpace(t, fs.CrashClone(vfs.CrashCloneCfg{}), nil)
		}
		succeed(t, e.Reclaimer.Reclaim(t.Context()))
		checkHalfIsLeft(t, e)
	}
}

func TestCompactionWithoutRoom(t *testing.T) {
	defer func(d time.Duration) { refusalDelay = d }(refusalDelay)
	refusalDelay = time.Millisecond
	for _, c := range []struct{ allowed, depth int }{{0, 10}, {6, 10}, {6, 1}} { // fails in a table, a blob rewrite, a new blob file
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			policy := valuesApart
			t.Cleanup(func() { valuesApart = policy })
			valuesApart.MaxBlobReferenceDepth = c.depth
			var space testSpace
			fs := &openWrites{FS: vfs.NewMem()}
			t.Cleanup(func() { // after the engine's Close
				if n := fs.open.Load(); n != 0 {
					t.Errorf("%d abandoned files are still open, and keep their disk space", n)
				}
			})
			e := openWithSpace(t, fs, &space)
			e.mix.add(1 << 40) // keeps the depth, although the values are large
			putEvery(t, e, 1, 2, spaceValueBytes)
			putEvery(t, e, 2, 3, 100) // a second layer of blob files
			collectHalf(t, e)
			space.allowed.Store(int64(c.allowed))
			if err := e.Reclaimer.ReclaimAll(t.Context()); !errors.Is(err, ErrNoRoom) {
				t.Fatalf("ReclaimAll: %v", err)
			}
			space.allowed.Store(1 << 30)
			succeed(t, e.Reclaimer.ReclaimAll(t.Context()))
			checkHalfIsLeft(t, e)
		})
	}
}

// Pebble panics if a blob file fails while it is finished, and that is when a small one is first written.
func TestSmallBlobRewriteWithoutRoom(t *testing.T) {
	defer func(d time.Duration) { refusalDelay = d }(refusalDelay)
	refusalDelay = time.Millisecond
	for allowed := range int64(8) { // the room ends at each file in turn
		t.Run(fmt.Sprint(allowed), func(t *testing.T) {
			var space testSpace
			e := openWithSpace(t, vfs.NewMem(), &space)
			putEvery(t, e, 5, 2, 1000)
			collectHalf(t, e)
			space.allowed.Store(allowed)
			if err := e.Reclaimer.ReclaimAll(t.Context()); err != nil && !errors.Is(err, ErrNoRoom) {
				t.Fatal(err)
			}
			space.allowed.Store(1 << 30)
			succeed(t, e.Reclaimer.ReclaimAll(t.Context()))
		})
	}
}

// The footer may be the write that fills the buffer.
func TestBlobFileEndsWithoutRoom(t *testing.T) {
	defer func(d time.Duration) { refusalDelay = d }(refusalDelay)
	refusalDelay = 0
	fs, finished, refused := bufferedFS{withSpace(vfs.NewMem(), new(testSpace))}, 0, 0
	for size := writeBufferBytes - 200; size < writeBufferBytes; size++ {
		f, err := fs.Create("1"+blobSuffix, blobRewrite)
		succeed(t, err)
		w := blob.NewFileWriter(1, objstorageprovider.NewFileWritable(f), blob.FileWriterOptions{})
		w.AddValue(dropValue([]byte("k"), size))
		if _, err := w.Close(); errors.Is(err, ErrNoRoom) {
			refused++
		} else {
			succeed(t, err, readBlobFile(fs, "1"+blobSuffix, verifyBlobBlocks))
			finished++
		}
	}
	if finished == 0 || refused == 0 {
		t.Errorf("%d files were finished and %d refused: the sizes miss the buffer's", finished, refused)
	}
}

func TestWritesWaitForSpace(t *testing.T) {
	var space testSpace
	var ops atomic.Int64
	e := openWithSpace(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if (op.Kind == errorfs.OpCreate || op.Kind == errorfs.OpFileWrite) && !strings.Contains(op.Path, "FORMAT") && ops.Add(1)%2 == 0 {
			return syscall.ENOSPC
		}
		return nil
	})), &space)
	space.allowed.Store(1 << 30)
	putEvery(t, e, 1, 2, spaceValueBytes)
	collectHalf(t, e)
	succeed(t, e.Reclaimer.ReclaimAll(t.Context()))
	if checkHalfIsLeft(t, e); space.waits.Load() == 0 {
		t.Error("no write waited")
	}
}

func TestImportWithoutRoom(t *testing.T) {
	from := openWithSpace(t, vfs.NewMem(), nil)
	putEvery(t, from, 1, 2, spaceValueBytes)
	snap, err := from.Snapshot()
	succeed(t, err)
	imp, err := openWithSpace(t, vfs.NewMem(), new(testSpace)).NewImport(1, mvcc.Span{})
	succeed(t, err)
	if err := snap.Export(t.Context(), mvcc.Span{}, imp); !errors.Is(err, ErrNoRoom) {
		t.Errorf("import: %v", err)
	}
	succeed(t, imp.Close(), snap.Close())
}

// openWrites counts the tables and blob files that were created and are not closed.
type openWrites struct {
	vfs.FS
	open atomic.Int64
}

func (fs *openWrites) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !holdsBlocks(name) {
		return f, err
	}
	fs.open.Add(1)
	return openWrite{f, fs}, nil
}

type openWrite struct {
	vfs.File
	fs *openWrites
}

func (f openWrite) Close() error {
	f.fs.open.Add(-1)
	return f.File.Close()
}
