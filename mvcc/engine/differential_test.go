package engine

import (
	"bytes"
	"context"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
	"braid/mvcc/mvccmem"
)

// TestDifferential drives the engine and the model through the same random history of batches,
// flushes, collections, restarts, exports, imports and steps of the migration, and compares all they can answer.
func TestDifferential(t *testing.T) {
	seeds, steps := uint64(25), 150
	if testing.Short() {
		seeds = 1
	}
	for seed := range seeds {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			w := &world{t: t, h: newHistory(seed), fs: vfs.NewMem(), m: mvccmem.New(), old: true}
			w.e = openMem(t, w.fs)
			for range steps {
				w.step()
			}
			w.unpin()
			checkEqual(t, w.e, w.m, w.h)
			if err := w.e.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}

// world is an engine and the model of what it holds.
type world struct {
	t     *testing.T
	h     *history
	fs    vfs.FS
	e     *Engine
	m     *mvccmem.Store
	floor [5]mvcc.Revision // per group
	old   bool             // writes are in format 2

	pin     *Snapshot // with what it showed when it was taken
	pinAt   mvcc.Revision
	pinDump string
}

func (w *world) step() {
	group := uint64(1 + w.h.rng.IntN(4))
	switch p := w.h.rng.IntN(100); {
	case p < 5 && w.h.rev > 60: // most histories have all stages of the migration
		w.old = false
		migrateSome(w.t, w.e, w.h.rng.IntN(12))
	case p < 70:
		w.write(group)
	case p < 75:
		w.must(w.e.Flush())
	case p < 83:
		w.gc(group)
	case p < 87:
		w.unpin()
		w.must(w.e.Close())
		w.e = openMem(w.t, w.fs)
	case p < 90:
		w.goBack(group)
	case p < 93:
		w.unpin()
		var err error
		w.pin, err = w.e.Snapshot()
		w.must(err)
		w.pinAt = w.h.rev / 2
		w.pinDump = dump(w.t, w.pin, mvcc.Span{}, mvcc.Latest, w.pinAt)
	default:
		checkEqual(w.t, w.e, w.m, w.h)
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) write(group uint64) {
	events, position := w.h.batch(group)
	commit(w.t, writerOf(w.e, w.old), group, events, position)
	commit(w.t, w.m, group, events, position)
}

func (w *world) gc(group uint64) {
	from := w.floor[group]
	to := from + mvcc.Revision(w.h.rng.Int64N(int64(w.h.rev-from+1)))
	got, err := collect(context.Background(), w.e, groupSpan(group), from, to)
	w.must(err)
	want := w.m.GC(groupSpan(group), from, to)
	if got.Removed != want.Removed || got.Bytes != want.Bytes || !got.Complete {
		w.t.Fatalf("collected %+v, model %+v", got, want)
	}
	w.floor[group] = to
}

// goBack moves a replica on and returns it, by its own snapshot, to what it was: the index records
// of what is taken back must go.
func (w *world) goBack(group uint64) {
	stream, pos := export(w.t, w.e, group)
	data, _ := w.m.ExportSpan(group, groupSpan(group))
	saved := w.h.clone()
	for range w.h.rng.IntN(4) {
		w.write(group)
	}
	saved.rng = w.h.rng
	w.h = saved
	w.must(w.m.InstallSpan(group, data, pos))
	install(w.t, w.e, group, stream, pos)
}

// unpin checks that a pinned snapshot still shows what it showed.
func (w *world) unpin() {
	if w.pin != nil {
		compare(w.t, dump(w.t, w.pin, mvcc.Span{}, mvcc.Latest, w.pinAt), w.pinDump)
		w.must(w.pin.Close())
		w.pin = nil
	}
}

// export returns a group's stream and position.
func export(t testing.TB, e *Engine, group uint64) (stream, position []byte) {
	t.Helper()
	s, err := e.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var b bytes.Buffer
	if err := s.Export(context.Background(), groupSpan(group), &b); err != nil {
		t.Fatal(err)
	}
	position, _, err = s.Position(group)
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes(), position
}

// install takes a stream in, in pieces.
func install(t testing.TB, e *Engine, group uint64, stream, position []byte) {
	t.Helper()
	i := stage(t, e, group, stream)
	if err := i.Install(position); err != nil {
		t.Fatal(err)
	}
	if err := i.Close(); err != nil {
		t.Fatal(err)
	}
}

func stage(t testing.TB, e *Engine, group uint64, stream []byte) *Import {
	t.Helper()
	i, err := e.NewImport(group, groupSpan(group))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []*slotSorter{&i.fresh.index, &i.fresh.leases, &i.fresh.records} {
		s.bytesMax = 512 // several runs
	}
	i.data.max = 1024 // several tables
	for len(stream) > 0 {
		n := min(len(stream), 100)
		if _, err := i.Write(stream[:n]); err != nil {
			t.Fatal(err)
		}
		stream = stream[n:]
	}
	return i
}

func TestAddKeysMatchesModel(t *testing.T) {
	e, m := openMem(t, vfs.NewMem()), mvccmem.New()
	defer e.Close()
	for _, c := range []struct {
		name    string
		v       mvcc.Version
		wasLive bool
		want    int64
	}{
		{"an update of an absent key", mvcc.Version{Key: []byte("a"), Mod: 5, Create: 2, Version: 3}, false, 1},
		{"a deletion of an absent key", mvcc.Version{Key: []byte("b"), Mod: 6}, false, 1},
		{"a creation of a live key", mvcc.Version{Key: []byte("a"), Mod: 7, Create: 7, Version: 1}, true, 1},
		{"a creation", mvcc.Version{Key: []byte("c"), Mod: 8, Create: 8, Version: 1}, false, 2},
		{"its repetition", mvcc.Version{Key: []byte("c"), Mod: 8, Create: 8, Version: 1}, false, 2},
	} {
		for _, s := range []mvcc.Store{e, m} {
			b := s.NewBatch()
			succeed(t, b.Put(&c.v))
			b.AddKeys(c.v.Miscount(c.wasLive))
			succeed(t, b.Commit(), b.Close())
		}
		if e.LiveKeys() != c.want || m.LiveKeys() != c.want {
			t.Errorf("after %s: %d keys, model %d, want %d", c.name, e.LiveKeys(), m.LiveKeys(), c.want)
		}
	}
}
