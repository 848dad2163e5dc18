package engine

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"braid/mvcc"
	"braid/mvcc/mvccmem"
)

// crashingFS takes a crash image before every operation that changes files, while armed.
type crashingFS struct {
	vfs.FS
	mem   *vfs.MemFS
	armed atomic.Bool

	mu     sync.Mutex // guards what is below
	rng    *rand.Rand
	images []*vfs.MemFS
}

func newCrashingFS(seed uint64) *crashingFS {
	c := &crashingFS{mem: vfs.NewCrashableMem(), rng: rand.New(rand.NewPCG(seed, 2))}
	c.FS = errorfs.Wrap(c.mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if c.armed.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.images = append(c.images, c.image())
		}
		return nil
	}))
	return c
}

func (c *crashingFS) image() *vfs.MemFS {
	return c.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50}[c.rng.IntN(2)], RNG: c.rng})
}

// TestInstallCrash installs a snapshot over a replica that has fallen behind, with a crash before
// every file operation and after the end, in both of the ways in which Pebble may ingest (A7). The
// group is at its old state or at the new one, never between, and at the new one after Install;
// other groups keep the prefix property.
func TestInstallCrash(t *testing.T) {
	seeds := uint64(3)
	if testing.Short() {
		seeds = 1
	}
	for _, overlap := range []bool{false, true} {
		for seed := range seeds {
			t.Run(fmt.Sprintf("overlap=%v/seed=%d", overlap, seed), func(t *testing.T) {
				installCrash(t, seed, overlap)
			})
		}
	}
}

func installCrash(t *testing.T, seed uint64, overlap bool) {
	const moved, other = 1, 2
	h := newHistory(seed)
	source, m := openMem(t, vfs.NewMem()), mvccmem.New()
	defer source.Close()
	fs := newCrashingFS(seed)
	e := openMem(t, fs)
	known := states{}
	known.note(t, m, moved)
	known.note(t, m, other)
	write := func(g uint64, stores ...mvcc.Store) {
		events, position := h.batch(g)
		for _, s := range stores {
			commit(t, s, g, events, position)
		}
	}
	for range 30 { // all of this reaches the lagging replica
		for g := uint64(moved); g <= other; g++ {
			write(g, source, e, m)
			known.note(t, m, g)
		}
	}
	for range 30 { // this does not
		write(moved, source, m)
	}
	if _, err := collect(context.Background(), source, groupSpan(moved), 0, h.rev-20); err != nil {
		t.Fatal(err)
	}
	m.GC(groupSpan(moved), 0, h.rev-20)
	known.note(t, m, moved)
	stream, position := export(t, source, moved)
	maintainCounts(t, e)
	i := stage(t, e, moved, stream)
	if overlap {
		i.beforeIngest = func() {
			write(other, e, m)
			known.note(t, m, other)
		}
	}
	fs.armed.Store(true)
	if err := i.Install(position); err != nil {
		t.Fatal(err)
	}
	fs.armed.Store(false)
	fs.mu.Lock()
	images := append(slices.Clone(fs.images), fs.image())
	fs.mu.Unlock()
	if n := e.db.Metrics().Flush.AsIngestCount; (n > 0) != overlap {
		t.Fatalf("%d ingests through a memtable: the case is not what its name says", n)
	}
	for n, image := range images {
		r := openMem(t, image)
		pos, err := r.Positions()
		if err != nil {
			t.Fatal(err)
		}
		known.check(t, r, moved, pos[moved])
		known.check(t, r, other, pos[other])
		checkIndex(t, r)
		checkLeftImports(t, r)
		checkStoredCounts(t, r)
		if n == len(images)-1 && !bytes.Equal(pos[moved], position) {
			t.Fatalf("at %x after Install, not at %x", pos[moved], position)
		}
		if want := logicalBytes(t, r); r.LogicalBytes() != want {
			t.Fatalf("%d logical bytes, versions have %d", r.LogicalBytes(), want)
		}
		if want := liveKeys(t, r); r.LiveKeys() != want {
			t.Fatalf("%d keys counted, %d are alive", r.LiveKeys(), want)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if len(images) < 10 {
		t.Errorf("only %d crashes", len(images))
	}
	known.check(t, e, moved, position)
	if err := errors.Join(i.Close(), e.Close()); err != nil {
		t.Fatal(err)
	}
}

func checkLeftImports(t *testing.T, e *Engine) {
	t.Helper()
	names, err := e.o.FS.List(e.o.Dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		if strings.HasPrefix(n, importPrefix) && !strings.HasPrefix(n, countsMarker) {
			t.Fatalf("%s is left after a restart", n)
		}
	}
}

// logicalBytes adds up what LogicalBytes should say.
func logicalBytes(t testing.TB, e *Engine) (n int64) {
	t.Helper()
	if err := e.Events(context.Background(), 0, mvcc.Latest, mvcc.Span{}, func(v *mvcc.Version) error {
		n += v.LogicalSize()
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return n
}

// TestInstallWithoutFlushIsLost shows that the crash test bites: without the flush after it, an
// ingest that overlaps a memtable can be gone after a crash, although it was visible. Pebble starts
// a flush of its own behind such an ingest, which sometimes wins; then the next try tells.
func TestInstallWithoutFlushIsLost(t *testing.T) {
	const tries = 50
	for range tries {
		if installAndCrash(t) {
			return
		}
	}
	t.Fatalf("%d installs survived without a flush: the crash tests of Install prove nothing", tries)
}

// installAndCrash installs without the last flush and says whether a crash right after it lost the
// state.
func installAndCrash(t *testing.T) (lost bool) {
	h := newHistory(1)
	source := openMem(t, vfs.NewMem())
	defer source.Close()
	events, position := h.batch(1)
	commit(t, source, 1, events, position)
	stream, position := export(t, source, 1)
	fs := vfs.NewCrashableMem()
	e := openMem(t, fs)
	defer e.Close()
	i := stage(t, e, 1, stream)
	i.skipLastFlush = true
	i.beforeIngest = func() { commit(t, e, 2, nil, binary.BigEndian.AppendUint64(nil, 1)) }
	if err := i.Install(position); err != nil {
		t.Fatal(err)
	}
	crashed := fs.CrashClone(vfs.CrashCloneCfg{})
	if p, ok, err := e.Position(1); err != nil || !ok || !bytes.Equal(p, position) {
		t.Fatalf("not visible: %x %v", p, err)
	}
	r := openMem(t, crashed)
	defer r.Close()
	_, survived, err := r.Position(1)
	if err := errors.Join(err, i.Close()); err != nil {
		t.Fatal(err)
	}
	return !survived
}

// TestIngestFollowsEarlierBatches crashes during an install that follows a batch which shares no key with it (D3).
func TestIngestFollowsEarlierBatches(t *testing.T) {
	stream, position, _ := someStream(t)
	fs := newCrashingFS(1)
	e := openMem(t, fs)
	defer e.Close()
	i := stage(t, e, 1, stream)
	defer i.Close()
	earlier := appendVersionKey(nil, []byte("elsewhere"), 1)
	if err := e.db.Set(earlier, nil, pebble.NoSync); err != nil {
		t.Fatal(err)
	}
	fs.armed.Store(true)
	if err := i.Install(position); err != nil || e.flushes.started.Load() != 1 {
		t.Fatalf("%d flushes, want 1: %v", e.flushes.started.Load(), err)
	}
	fs.armed.Store(false)
	fs.mu.Lock()
	images := append(slices.Clone(fs.images), fs.image())
	fs.mu.Unlock()
	for n, image := range images {
		r := openMem(t, image)
		_, installed, err := r.Position(1)
		if installed {
			var closer io.Closer
			if _, closer, err = r.db.Get(earlier); err == nil {
				err = closer.Close()
			}
		}
		if err := errors.Join(err, r.Close()); err != nil {
			t.Fatalf("crash %d: %v", n, err)
		}
	}
}
