package engine

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

const dropKeys = 600 // for each prefix

func dropValue(key []byte, size int) []byte {
	var seed [32]byte
	copy(seed[:], key)
	value := make([]byte, size)
	_, _ = rand.NewChaCha8(seed).Read(value) // never fails
	return value
}

func openForDrop(t *testing.T, fs vfs.FS) *Engine {
	t.Helper()
	e, err := Open(Options{Dir: "/", FS: fs})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	return e
}

// fillForDrop interleaves writes to the prefixes a to d, so that they share all files. Each prefix has a lease, a
// record and a position, all named by its letter.
func fillForDrop(t *testing.T, e *Engine, size, flushes int) {
	t.Helper()
	rev := mvcc.Revision(1)
	for i := range dropKeys {
		b := e.NewBatch()
		var err error
		for _, p := range "abcd" {
			rev++
			key := fmt.Appendf(nil, "%c%d", p, i)
			err = errors.Join(err, b.Put(&mvcc.Version{Key: key, Mod: rev, Create: rev, Version: 1, Lease: int64(p), Value: dropValue(key, size)}),
				b.SetRecord(mvcc.RecordKey{Kind: mvcc.RecordLease, At: key[:1], ID: int64(p)}, key), b.SetPosition(uint64(p), key))
		}
		if err = errors.Join(err, b.Commit(), b.Close()); err == nil && (i+1)%(dropKeys/flushes) == 0 {
			err = e.Flush()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// checkOnly checks that the engine holds everything of some prefixes and nothing of the others.
func checkOnly(t *testing.T, e *Engine, prefixes string, size int) {
	t.Helper()
	type counts struct{ events, attached, records, positions int }
	var got, want [4]counts
	for _, p := range prefixes {
		want[p-'a'] = counts{dropKeys, dropKeys, 1, 1}
	}
	positions, err := e.Positions()
	for p := range positions {
		got[p-'a'].positions++
	}
	err = errors.Join(err,
		e.Events(t.Context(), 0, mvcc.Latest, mvcc.Span{}, func(v *mvcc.Version) error {
			if got[v.Key[0]-'a'].events++; !bytes.Equal(v.Value, dropValue(v.Key, size)) {
				return fmt.Errorf("wrong value of %s", v.Key)
			}
			return nil
		}),
		e.Attached([]int64{'a', 'b', 'c', 'd'}, mvcc.Span{}, func(id int64, _ []byte) bool { got[id-'a'].attached++; return true }),
		e.Records(mvcc.RecordLease, mvcc.Span{}, func(k mvcc.RecordKey, _ []byte) bool { got[k.ID-'a'].records++; return true }))
	if err != nil || got != want || e.LiveKeys() != int64(dropKeys*len(prefixes)) {
		t.Fatalf("got %+v with %d live keys (%v), want %+v", got, e.LiveKeys(), err, want)
	}
}

func TestValuesAreRewrittenLessOftenWhileReplicasMove(t *testing.T) {
	e := openForDrop(t, vfs.NewMem())
	fillForDrop(t, e, 20, 1)
	usual := e.valuePolicy().MaxBlobReferenceDepth
	succeeds(t, e.Discard(mvcc.Span{End: []byte("b")}))
	moving := e.valuePolicy().MaxBlobReferenceDepth
	e.Reclaimer.blobs.movedAt.Store(new(time.Now().Add(-movingFor)))
	if after := e.valuePolicy().MaxBlobReferenceDepth; moving <= usual || after != usual {
		t.Errorf("the depth is %d before a move, %d during it and %d afterwards", usual, moving, after)
	}
}

func TestDropRemovesEverythingDurably(t *testing.T) {
	fs := vfs.NewCrashableMem()
	e := openForDrop(t, fs)
	fillForDrop(t, e, 20, 2)
	for _, want := range []bool{true, false} {
		if dropped, err := e.Drop(mvcc.Span{Start: []byte("b"), End: []byte("d")}, 'c', 'b'); dropped != want || err != nil {
			t.Fatalf("Drop = %v, %v, want %v", dropped, err, want)
		}
	}
	checkOnly(t, e, "ad", 20)
	checkOnly(t, openForDrop(t, fs.CrashClone(vfs.CrashCloneCfg{})), "ad", 20)
}

func TestReclaimReturnsDiskSpace(t *testing.T) {
	for _, c := range []struct {
		name             string
		size, flushes    int
		compact, restart bool
	}{
		{"one flush", 1024, 1, false, false},
		{"level 0", 1024, 3, false, false},
		{"last level", 1024, 3, true, false},
		{"after a restart", 1024, 3, true, true},
		{"without blob files", 4, 3, true, false},
	} {
		for kept, span := range map[string]mvcc.Span{"cd": {End: []byte("c")}, "ad": {Start: []byte("b"), End: []byte("d")}, "ab": {Start: []byte("c")}} {
			if testing.Short() && kept != "ad" {
				continue
			}
			t.Run(c.name+"/"+kept, func(t *testing.T) {
				fs := vfs.NewCrashableMem()
				e := openForDrop(t, fs)
				fillForDrop(t, e, c.size, c.flushes)
				if c.compact {
					if err := e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
						t.Fatal(err)
					}
				}
				live := func() uint64 {
					m := e.db.Metrics()
					return m.Table.Local.LiveSize + m.BlobFiles.LiveSize
				}
				before := live()
				var groups []uint64
				for _, p := range []byte("abcd") {
					if span.Contains([]byte{p}) {
						groups = append(groups, uint64(p))
					}
				}
				if _, err := e.Drop(span, groups...); err != nil {
					t.Fatal(err)
				}
				if c.restart {
					e = openForDrop(t, fs.CrashClone(vfs.CrashCloneCfg{}))
				}
				if err := e.Reclaimer.Reclaim(t.Context()); err != nil {
					t.Fatal(err)
				}
				if after := live(); after > before*6/10 {
					t.Errorf("%d of %d bytes remain after dropping half", after, before)
				}
				checkOnly(t, e, kept, c.size)
			})
		}
	}
}

// Reclaim leaves a small span's garbage in a large store, and ReclaimAll removes it.
func TestReclaimAll(t *testing.T) {
	defer func(ratio, least int64) { reclaimRatio, reclaimBytesMin = ratio, least }(reclaimRatio, reclaimBytesMin)
	reclaimRatio, reclaimBytesMin = 1, 0
	e := openForDrop(t, vfs.NewMem())
	fillForDrop(t, e, 1024, 1)
	live := func() uint64 {
		m := e.db.Metrics()
		return m.Table.Local.LiveSize + m.BlobFiles.LiveSize
	}
	const garbageBytes = 111 << 10
	limit := live() - garbageBytes*3/4
	if err := errors.Join(e.Discard(mvcc.Span{Start: []byte("b1"), End: []byte("b2")}), e.Reclaimer.Reclaim(t.Context())); err != nil || live() < limit {
		t.Fatalf("Reclaim: %d bytes, want over %d: %v", live(), limit, err)
	}
	if err := e.Reclaimer.ReclaimAll(t.Context()); err != nil || live() > limit {
		t.Errorf("ReclaimAll: %d bytes, want under %d: %v", live(), limit, err)
	}
}

// Discard is Drop without its check for an empty span.
func (e *Engine) Discard(span mvcc.Span) error { return e.drop(span, nil) }
