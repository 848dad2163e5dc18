package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// checkStoredCounts compares all known buckets with a scan, and returns the number of keys in the others.
func checkStoredCounts(t testing.TB, e *Engine) (unknown int64) {
	t.Helper()
	for rest := (mvcc.Span{}); ; {
		got, end, known := e.StoredCount(rest, mvcc.Latest)
		part := mvcc.Span{Start: rest.Start, End: end}
		var want mvcc.KeyCount
		succeeds(t, e.Scan(part, mvcc.Latest, mvcc.ScanOptions{KeysOnly: true}, func(v *mvcc.Version) bool {
			want = want.Plus(mvcc.KeyCount{Keys: 1, KeyBytes: int64(len(v.Key))})
			return true
		}))
		if !known {
			unknown += want.Keys
		} else if got != want {
			t.Fatalf("%v: %+v is stored, a scan finds %+v", part, got, want)
		}
		if end == nil {
			return unknown
		}
		rest.Start = end
	}
}

func maintainCounts(t testing.TB, e *Engine) {
	t.Helper()
	for {
		job, err := e.Counts().Maintain([]mvcc.Span{{}})
		if succeeds(t, err); job == nil {
			return
		}
		_, err = job.Run()
		succeeds(t, err)
	}
}

func wantUnknown(t *testing.T, e *Engine, when string, want int64) {
	t.Helper()
	if got := checkStoredCounts(t, e); got != want {
		t.Fatalf("%s, a count must scan %d keys, want %d", when, got, want)
	}
}

func created(key string, rev mvcc.Revision) mvcc.Version {
	return mvcc.Version{Key: []byte(key), Mod: rev, Create: rev, Version: 1}
}

// countedStore has 100 keys in buckets of two.
func countedStore(t *testing.T, fs vfs.FS) *Engine {
	e := openMem(t, fs)
	for i := range 100 {
		commitVersions(t, e, created(fmt.Sprintf("k%03d", i), mvcc.Revision(2+i)))
	}
	maintainCounts(t, e)
	return e
}

// runOldRelease does what one does: it removes all import folders, and writes a version without its count.
func runOldRelease(t *testing.T, fs vfs.FS, key string, rev mvcc.Revision) {
	e := openMem(t, fs)
	names, err := fs.List("db")
	succeeds(t, err)
	for _, name := range names {
		if strings.HasPrefix(name, "import-") {
			succeeds(t, fs.RemoveAll(fs.PathJoin("db", name)))
		}
	}
	b := e.NewBatch().(*batch)
	succeeds(t, b.Put(new(created(key, rev))))
	b.counts.Reset()
	succeed(t, b.Commit(), b.Close(), e.Close())
}

func TestStoredCountsAreStaleAfterAnOlderRelease(t *testing.T) {
	fs := vfs.NewCrashableMem()
	succeeds(t, countedStore(t, fs).Close())
	for round := range int64(2) {
		e := openMem(t, fs)
		wantUnknown(t, e, "after a restart", 0)
		succeeds(t, e.Close())
		runOldRelease(t, fs, fmt.Sprint("k050-", round), mvcc.Revision(200+round))

		e = openMem(t, fs)
		wantUnknown(t, e, "after a rollback", 101+round)
		// The new marker survives, and the deletion of the stale counts does not.
		crashed := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: newHistory(1).rng})
		succeeds(t, e.Close())
		fs = crashed

		e = openMem(t, fs)
		wantUnknown(t, e, "after a rollback and a crash", 101+round)
		maintainCounts(t, e)
		succeeds(t, e.Close())
	}
}

func TestASalvageLeavesTheCountsStale(t *testing.T) {
	fs := vfs.NewMem()
	succeeds(t, countedStore(t, fs).Close())
	e, err := Open(Options{Dir: "db", FS: fs, TolerateCorruption: true})
	succeeds(t, err)
	commitVersions(t, e, created("k050-", 200))
	succeeds(t, e.Close())
	e = openMem(t, fs)
	defer e.Close()
	wantUnknown(t, e, "after a salvage", 101)
}

func TestSnapshotsAndRestoresBringTheirCounts(t *testing.T) {
	stream, position, _ := someStream(t)
	fs := vfs.NewCrashableMem()
	e := openMem(t, fs)
	defer e.Close()
	install(t, e, 1, stream, position)
	if e.LiveKeys() == 0 {
		t.Fatal("the snapshot has no keys")
	}
	crashed := openMem(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	defer crashed.Close()
	wantUnknown(t, crashed, "after a snapshot and a crash", 0)

	commitVersions(t, e, mvcc.Version{Key: []byte("\xffrestored"), Mod: 1e6, Create: 5, Version: 7})
	succeeds(t, e.Recount())
	wantUnknown(t, e, "after a restore", 0)
}

func TestVersionsWithoutPredecessorsMakeTheirBucketUnknown(t *testing.T) {
	e := countedStore(t, vfs.NewMem())
	defer e.Close()
	v := mvcc.Version{Key: []byte("k050-"), Mod: 200, Create: 5, Version: 7}
	b := e.NewBatch()
	succeeds(t, b.Put(&v))
	b.AddKeys(v.Miscount(false))
	succeed(t, b.Commit(), b.Close())
	wantUnknown(t, e, "after a sparse import", 3)
	commitVersions(t, e, created("k010", 12))
	wantUnknown(t, e, "after a repeated write", 5)
	maintainCounts(t, e)
	wantUnknown(t, e, "after maintenance", 0)
}
