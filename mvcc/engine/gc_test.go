package engine

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
	"braid/mvcc/mvccmem"
)

// TestGCCutShort stops a collection after each of its chunks and crashes there: reads at or above
// the floor answer as before, and the collection, repeated with the same bounds, ends where an
// undisturbed one does.
func TestGCCutShort(t *testing.T) {
	t.Run("by keys", func(t *testing.T) { cutGCShort(t, 0) })
	t.Run("by the index", func(t *testing.T) { cutGCShort(t, 1) })
}

func cutGCShort(t *testing.T, from mvcc.Revision) {
	h := newHistory(11)
	fs := vfs.NewCrashableMem()
	e := openMem(t, fs)
	m := mvccmem.New()
	for i := range 150 {
		events, position := h.batch(1)
		commit(t, writerOf(e, i < 75), 1, events, position)
		commit(t, m, 1, events, position)
	}
	if err := e.Flush(); err != nil {
		t.Fatal(err)
	}
	floor := h.rev - 10
	reads := func(r mvcc.Reader) (out string) {
		for at := floor; at <= h.rev; at++ {
			err := r.Scan(mvcc.Span{}, at, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
				out += fmt.Sprintln(at, v)
				return true
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		return out
	}
	want := reads(m)
	m.GC(mvcc.Span{}, 0, floor)
	stop := errors.New("stop")
	for chunk := 1; ; chunk++ {
		n := -1 // the first call precedes all chunks
		st, err := e.GCRanges(context.Background(), []mvcc.GCRange{{From: from, To: floor}}, func() error {
			if n++; n == chunk {
				return stop
			}
			return nil
		})
		if err == nil && st.Complete {
			if chunk < 3 {
				t.Errorf("only %d chunks", chunk)
			}
			break
		}
		if !errors.Is(err, stop) {
			t.Fatal(err)
		}
		compare(t, reads(e), want)
		checkIndex(t, e)
		if err := e.Flush(); err != nil {
			t.Fatal(err)
		}
		crashed := fs.CrashClone(vfs.CrashCloneCfg{})
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
		fs = crashed
		e = openMem(t, fs)
		compare(t, reads(e), want)
	}
	compare(t, groupDump(t, e, 1), groupDump(t, m, 1))
	if e.LogicalBytes() != m.LogicalBytes() {
		t.Errorf("%d logical bytes, model %d", e.LogicalBytes(), m.LogicalBytes())
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestGCRanges compares ranges with gaps, different progress and different floors against the model.
func TestGCRanges(t *testing.T) {
	const groups = 5
	h, e, m := newHistory(3), openMem(t, vfs.NewMem()), mvccmem.New()
	defer e.Close()
	var through [groups + 1]mvcc.Revision
	pace := func() error { return nil }
	rounds := 12
	if testing.Short() {
		rounds = 6
	}
	for round := range rounds {
		if round >= 4 {
			migrateSome(t, e, 5)
		}
		for range 60 {
			g := 1 + h.rng.Uint64N(groups)
			events, position := h.batch(g)
			commit(t, writerOf(e, round < 4), g, events, position)
			commit(t, m, g, events, position)
		}
		var ranges []mvcc.GCRange
		for g := 1; g <= min(2+round, groups); g++ {
			if h.rng.IntN(4) > 0 {
				to := h.rev - mvcc.Revision(h.rng.IntN(40))
				ranges = append(ranges, mvcc.GCRange{Span: groupSpan(uint64(g)), From: through[g], To: to})
				through[g] = to
			}
		}
		got, errEngine := e.GCRanges(t.Context(), ranges, pace)
		want, errModel := m.GCRanges(t.Context(), ranges, pace)
		if err := errors.Join(errEngine, errModel); err != nil || got.Removed != want.Removed || got.Bytes != want.Bytes {
			t.Fatalf("round %d: %+v, want %+v: %v", round, got, want, err)
		}
		compare(t, dump(t, e, mvcc.Span{}, h.rev), dump(t, m, mvcc.Span{}, h.rev))
		checkIndex(t, e)
	}
	// With nothing left to remove, all ranges together visit what one does.
	var all []mvcc.GCRange
	for g := range uint64(groups) {
		all = append(all, mvcc.GCRange{Span: groupSpan(g + 1), From: 1, To: h.rev})
	}
	var visited [3]int64
	for i, ranges := range [][]mvcc.GCRange{all, all, all[:1]} {
		st, err := e.GCRanges(t.Context(), ranges, pace)
		if visited[i] = st.Visited; err != nil {
			t.Fatal(err)
		}
	}
	if visited[1] != visited[2] {
		t.Errorf("%d ranges visit %d records, one visits %d", groups, visited[1], visited[2])
	}
}

// A snapshot can hold a tombstone without the version that it deleted.
func TestFirstGCRemovesLoneTombstone(t *testing.T) {
	e, err := Open(Options{Dir: "d", FS: vfs.NewMem()})
	succeeds(t, err)
	defer func() { succeeds(t, e.Close()) }()
	commitVersions(t, e, blobVersion(0), mvcc.Version{Key: blobVersion(1).Key, Mod: 3}, blobVersion(2))
	st, err := e.GCRanges(t.Context(), []mvcc.GCRange{{To: 4}}, func() error { return nil })
	succeeds(t, err)
	if v, ok, err := e.Get(blobVersion(1).Key, mvcc.Latest); ok || err != nil || st.Removed != 1 {
		t.Errorf("removed %d versions and left %+v: %v", st.Removed, v, err)
	}
}
