package engine

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
	"braid/mvcc/mvccmem"
)

// formats counts the stored versions of each format.
func formats(t testing.TB, e *Engine) (old, upgraded int) {
	t.Helper()
	succeeds(t, e.eachRecordOf(mvcc.Span{}, func(it *pebble.Iterator) error {
		if hasMetadata(keySuffix(it.Key())) {
			upgraded++
		} else {
			old++
		}
		return nil
	}))
	return old, upgraded
}

// migrateSome takes up to so many steps. It checks what Migrated promises.
func migrateSome(t testing.TB, e *Engine, steps int) {
	t.Helper()
	for ; steps > 0 && e.Migrated() < 1; steps-- {
		if _, err := e.Migrate(); errors.Is(err, ErrBusy) {
			succeeds(t, e.Reclaimer.pause(t.Context()))
		} else {
			succeeds(t, err)
		}
	}
	if old, _ := formats(t, e); old > 0 && e.Migrated() == 1 {
		t.Fatalf("the migration is done, and %d versions have the old format", old)
	}
}

func migrateAll(t testing.TB, e *Engine) {
	t.Helper()
	if migrateSome(t, e, 5000); e.Migrated() < 1 {
		t.Fatalf("the migration stands at %v", e.Migrated())
	}
}

// fill commits the same random batches of groups 1 to 4 to all stores.
func fill(t testing.TB, h *history, batches int, stores ...mvcc.Store) {
	for range batches {
		g := 1 + h.rng.Uint64N(4)
		events, position := h.batch(g)
		for _, s := range stores {
			commit(t, s, g, events, position)
		}
	}
}

// Releases 0.1 and 0.2 open a directory if its format is 2, and then expect no other record.
func TestFormatIsDurableBeforeTheFirstWrite(t *testing.T) {
	fs := vfs.NewCrashableMem()
	checkFormatFile := func(want string) {
		t.Helper()
		f, err := fs.CrashClone(vfs.CrashCloneCfg{}).Open("db/FORMAT")
		succeeds(t, err)
		text, err := io.ReadAll(f)
		succeeds(t, errors.Join(err, f.Close()))
		compare(t, string(text), want)
	}
	h, e := newHistory(1), openMem(t, fs)
	checkFormatFile("braid engine 3\n")
	fill(t, h, 40, format2{e})
	succeeds(t, e.Close())
	f, err := fs.Create("db/FORMAT", vfs.WriteCategoryUnspecified)
	succeeds(t, err)
	_, err = f.Write([]byte("braid engine 2\n"))
	succeed(t, err, f.Sync(), f.Close(), syncDir(fs, "db"))

	in, err := Inspect(fs, "db")
	succeeds(t, err)
	want := dump(t, in, mvcc.Span{}, h.rev/2, mvcc.Latest)
	succeeds(t, in.Close())
	checkFormatFile("braid engine 2\n")

	e = openMem(t, fs)
	defer func() { succeeds(t, e.Close()) }()
	checkFormatFile("braid engine 3\n")
	if old, upgraded := formats(t, e); old == 0 || upgraded > 0 || e.Migrated() != 0 {
		t.Errorf("%d old and %d new versions, and the migration is at %v", old, upgraded, e.Migrated())
	}
	migrateAll(t, e)
	compare(t, dump(t, e, mvcc.Span{}, h.rev/2, mvcc.Latest), want)
}

func TestNewEngineHasNothingToMigrate(t *testing.T) {
	fs := vfs.NewMem()
	h, e, source := newHistory(1), openMem(t, fs), openMem(t, vfs.NewMem())
	defer func() { succeeds(t, errors.Join(e.Close(), source.Close())) }()
	fill(t, h, 40, e, format2{source})
	stream, position := export(t, source, 2)
	install(t, e, 2, stream, position)
	succeeds(t, e.Close())
	e = openMem(t, fs)
	if old, upgraded := formats(t, e); old > 0 || upgraded == 0 || e.Migrated() != 1 {
		t.Errorf("%d old and %d new versions, and the migration is at %v", old, upgraded, e.Migrated())
	}
}

// Replicas are compared and copied while their stores are at different points of the migration.
func TestFormatsLookAlike(t *testing.T) {
	h, old, e := newHistory(2), openMem(t, vfs.NewMem()), openMem(t, vfs.NewMem())
	defer func() { succeeds(t, errors.Join(old.Close(), e.Close())) }()
	view := func(e *Engine) string {
		s, err := e.Snapshot()
		succeeds(t, err)
		digest, err := s.Digest(mvcc.Span{}, h.rev/2, h.rev, unpaced)
		var stream bytes.Buffer
		var crc uint32
		_, hashErr := hashSpan(s.reader, mvcc.Span{}, h.rev, h.rev/2, func(r *mvcc.HashRecord) error {
			crc = mvcc.HashUpdate(crc, r)
			return nil
		})
		succeeds(t, errors.Join(err, hashErr, s.Export(t.Context(), mvcc.Span{}, &stream), s.Close()))
		return fmt.Sprintf("digest %x, hash %x, %d bytes, stream %x", digest, crc, e.LogicalBytes(), stream.Bytes())
	}
	fill(t, h, 60, format2{old}, format2{e})
	rounds := 0
	for ; e.Migrated() < 1; rounds++ {
		migrateSome(t, e, 5)
		fill(t, h, 2, format2{old}, e)
		compare(t, view(e), view(old))
	}
	if rounds < 3 {
		t.Errorf("only %d rounds had mixed formats", rounds)
	}
}

// A key is written twice in one revision, and a batch is repeated, on both sides of the upgrade.
func TestRewritesAcrossTheUpgrade(t *testing.T) {
	key := []byte("k")
	first := mvcc.Version{Key: key, Mod: 2, Create: 2, Version: 1, Value: []byte("first")}
	deleted, put := mvcc.Version{Key: key, Mod: 3}, mvcc.Version{Key: key, Mod: 3, Sub: 1, Create: 3, Version: 1, Value: []byte("last")}
	for name, writes := range map[string][]mvcc.Version{"twice": {first, deleted, put}, "repeated": {first, put, put}} {
		for upgradeAt := range len(writes) {
			t.Run(fmt.Sprint(name, upgradeAt), func(t *testing.T) {
				e, m := openMem(t, vfs.NewMem()), mvccmem.New()
				defer func() { succeeds(t, e.Close()) }()
				for i, v := range writes {
					commit(t, writerOf(e, i < upgradeAt), 1, []mvcc.Version{v}, []byte{1})
				}
				commit(t, m, 1, []mvcc.Version{first, put}, []byte{1})
				check := func() {
					t.Helper()
					compare(t, dump(t, e, mvcc.Span{}, 2, 3, mvcc.Latest), dump(t, m, mvcc.Span{}, 2, 3, mvcc.Latest))
					checkIndex(t, e)
				}
				check()
				migrateAll(t, e)
				check()
				_, err := collect(t.Context(), e, mvcc.Span{}, 1, 3)
				succeeds(t, err)
				m.GC(mvcc.Span{}, 1, 3)
				check()
				if e.LogicalBytes() != put.LogicalSize() {
					t.Errorf("%d logical bytes are left, want %d", e.LogicalBytes(), put.LogicalSize())
				}
			})
		}
	}
}

func TestMigrationYieldsToAnInstall(t *testing.T) {
	h, e := newHistory(4), openMem(t, vfs.NewMem())
	defer func() { succeeds(t, e.Close()) }()
	fill(t, h, 20, format2{e})
	stream, position := export(t, e, 1)
	i := stage(t, e, 1, stream)
	i.beforeIngest = func() {
		if n, err := e.Migrate(); !errors.Is(err, ErrBusy) {
			t.Errorf("rewrote %d bytes of a span that is being replaced: %v", n, err)
		}
	}
	succeeds(t, errors.Join(i.Install(position), i.Close()))
	migrateAll(t, e)
}

type shortSpace struct{ short atomic.Bool }

func (*shortSpace) Await(int64) bool        { return false }
func (*shortSpace) Allows(int64, bool) bool { return true }
func (s *shortSpace) Short() bool           { return s.short.Load() }

func TestMigrationPausesAndResumes(t *testing.T) {
	fs, space := vfs.NewCrashableMem(), new(shortSpace)
	e, err := Open(Options{Dir: "db", FS: fs, Space: space})
	succeeds(t, err)
	e.gc.visits = 7
	fill(t, newHistory(5), 50, format2{e})
	migrateSome(t, e, 10)
	space.short.Store(true)
	progress := e.Migrated()
	if _, err := e.Migrate(); !errors.Is(err, ErrNoRoom) || progress == 0 || progress == 1 {
		t.Fatalf("a step at %v on a full disk: %v", progress, err)
	}
	succeeds(t, e.Flush())
	space.short.Store(false)
	migrateSome(t, e, 2) // these are lost
	crashed := fs.CrashClone(vfs.CrashCloneCfg{})
	succeeds(t, e.Close())
	e = openMem(t, crashed)
	defer func() { succeeds(t, e.Close()) }()
	if e.Migrated() != progress {
		t.Errorf("progress %v after a crash; want %v", e.Migrated(), progress)
	}
	migrateAll(t, e)
}

// The migration runs beside batches, MVCC GC, installs and discards, and must bring nothing back.
func TestMigrationBesideOtherWriters(t *testing.T) {
	seeds := uint64(8)
	if testing.Short() {
		seeds = 3
	}
	for seed := range seeds {
		w := &world{t: t, h: newHistory(seed), fs: vfs.NewMem(), m: mvccmem.New()}
		w.e = openMem(t, w.fs)
		fill(t, w.h, 200, format2{w.e}, w.m)
		var wg sync.WaitGroup
		wg.Go(func() {
			for w.e.Migrated() < 1 {
				if _, err := w.e.Migrate(); err != nil && !errors.Is(err, ErrBusy) {
					t.Error(err)
					return
				}
			}
		})
		for g := uint64(1); g <= 4; g++ {
			w.write(g)
			if w.gc(g); g%2 == seed%2 {
				w.goBack(g)
			}
		}
		dropped := groupSpan(4)
		succeeds(t, w.e.Discard(dropped))
		wg.Wait()
		kept := mvcc.Span{End: dropped.Start}
		compare(t, dump(t, w.e, kept, mvcc.Latest), dump(t, w.m, kept, mvcc.Latest))
		checkIndex(t, w.e)
		if old, _ := formats(t, w.e); old > 0 || groupDump(t, w.e, 4) != "" {
			t.Errorf("seed %d: %d old versions, and the discarded span holds %q", seed, old, groupDump(t, w.e, 4))
		}
		succeeds(t, w.e.Close())
	}
}

// blobReads counts how often blob files are opened, which precedes any read of one.
type blobReads struct {
	vfs.FS
	opened atomic.Int64
}

func (fs *blobReads) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if strings.HasSuffix(name, blobSuffix) {
		fs.opened.Add(1)
	}
	return fs.FS.Open(name, opts...)
}

func TestMetadataNeedsNoBlob(t *testing.T) {
	fs := &blobReads{FS: vfs.NewMem()}
	// Without LSM compactions, which may copy values.
	o := Options{Dir: "db", FS: fs, TolerateCorruption: true}
	e, err := Open(o)
	succeeds(t, err)
	key := []byte("k")
	want := mvcc.Version{Key: key, Mod: 3, Sub: 1, Create: 2, Version: 2, Lease: -7, Value: make([]byte, 1000)}
	commitVersions(t, e, mvcc.Version{Key: key, Mod: 2, Create: 2, Version: 1, Value: want.Value}, want)
	succeeds(t, e.Close())
	e, err = Open(o)
	succeeds(t, err)
	defer func() { succeeds(t, e.Close()) }()
	fs.opened.Store(0)
	unread := func(what string, err error) {
		t.Helper()
		if n := fs.opened.Swap(0); n > 0 || err != nil {
			t.Fatalf("%s opened %d blob files: %v", what, n, err)
		}
	}
	want.Value = nil
	got, _, err := e.Head(key, mvcc.Latest)
	unread("a head", err)
	compare(t, got.String(), want.String())
	for _, span := range []mvcc.Span{{}, mvcc.Key(key)} {
		for _, opts := range []mvcc.ScanOptions{{KeysOnly: true}, {LeasesOnly: true}, {NoMetadata: true}} {
			unread(fmt.Sprint(opts), e.Scan(span, 3, opts, func(v *mvcc.Version) bool { return true }))
		}
	}
	_, err = e.Count(mvcc.Span{}, 3)
	unread("a count", err)
	_, err = e.Middle(mvcc.Span{})
	unread("sizing a split", err)
	st, err := collect(t.Context(), e, mvcc.Span{}, 1, 3)
	unread("MVCC GC", err)
	if st.Bytes != want.LogicalSize()+1000 {
		t.Errorf("collected %+v", st)
	}
	if _, _, err := e.Get(key, 3); err != nil || fs.opened.Load() == 0 {
		t.Errorf("a get opened no blob file, so the test proves nothing: %v", err)
	}
}

// Small objects resemble each other more than themselves, so they compress only if a block holds several.
func TestSmallObjectsCompress(t *testing.T) {
	e, err := Open(Options{Dir: "db", FS: vfs.NewMem()})
	succeeds(t, err)
	defer func() { succeeds(t, e.Close()) }()
	random := rand.NewChaCha8([32]byte{})
	template := make([]byte, 870)
	_, _ = random.Read(template) // never fails
	var versions []mvcc.Version
	for i := range 2000 {
		_, _ = random.Read(template[:100])
		versions = append(versions, mvcc.Version{Key: benchKey(i), Mod: 2, Sub: int64(i), Create: 2, Version: 1, Value: bytes.Clone(template)})
	}
	commitVersions(t, e, versions...)
	succeeds(t, e.Flush())
	if values := e.db.Metrics().BlobFiles.LiveSize; values == 0 || values > uint64(e.LogicalBytes())/3 {
		t.Errorf("%d logical bytes take %d in blob files", e.LogicalBytes(), values)
	}
}
