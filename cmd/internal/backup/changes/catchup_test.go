package changes

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"

	"braid/gateway/dbfile"
	"braid/mvcc"
)

func TestOnlyBraidIsAskedForFragments(t *testing.T) {
	for _, braid := range []bool{false, true} {
		f, source := newFake(t)
		f.braid = braid
		for range 2500 {
			f.write("k=v")
		}
		if _, _, err := source.Read(patient(t), 2501); err != nil {
			t.Fatal(err)
		}
		cursor, err := source.CursorAt(patient(t), 2, Scratch{})
		if err != nil {
			t.Fatal(err)
		}
		st := follow(t, source, cursor, SpoolOptions{})
		f.write("-k")
		for last := mvcc.Revision(0); last < 2502; {
			list, err := st.Next(patient(t), 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			last = list[len(list)-1].Number
		}
		f.locked(func() {
			if asked := f.fragmenting > 0; asked != braid {
				t.Errorf("braid: %v; %d watches asked for fragments", braid, f.fragmenting)
			}
		})
	}
}

// A revision beyond one watcher's share of a wave needs a narrower wave, and one beyond the whole wave a snapshot.
func TestLargeRevisionsInTheBacklog(t *testing.T) {
	f, source := newFake(t)
	f.write("k=" + strings.Repeat("v", backlogBytes/2))
	for range 2500 {
		f.write("k=v")
	}
	f.write("k=" + strings.Repeat("v", backlogBytes))
	st := follow(t, source, Cursor{Revision: 1}, SpoolOptions{MemoryBytes: 8 * backlogBytes})
	eventually(t, func() bool {
		return strings.Contains(fmt.Sprint(st.State(1).Problem), "from revision 2503 on are so large that they need a snapshot")
	})
	for next := mvcc.Revision(2); next <= 2502; next++ {
		if list, err := st.Next(patient(t), 0); err != nil || list[0].Number != next {
			t.Fatalf("revision %d: %v", next, err)
		}
	}
}

// A large revision is compacted before its snapshot is read. Older releases of etcd then remove its deletions.
func TestSnapshotCompactedAtTheNextRevision(t *testing.T) {
	for _, whole := range []bool{true, false} {
		f, source := newFake(t)
		f.write("k=v")
		f.write("-k", "large="+strings.Repeat("v", backlogBytes))
		file, err := dbfile.New(t.Context(), t.TempDir(), nil)
		if err != nil {
			t.Fatal(err)
		}
		if err = file.Begin(3); whole {
			err = errors.Join(err, file.Key(&mvcc.Version{Key: []byte("k"), Mod: 3}))
		}
		if err := errors.Join(err, file.Finish(dbfile.Meta{Whole: whole})); err != nil {
			t.Fatal(err)
		}
		var db bytes.Buffer
		if _, err := file.WriteTo(&db); errors.Join(err, file.Close()) != nil {
			t.Fatal("failed to write the snapshot", err)
		}
		sum := sha256.Sum256(db.Bytes())
		f.snapshot = append(db.Bytes(), sum[:]...)

		st := follow(t, source, Cursor{Revision: 1}, SpoolOptions{Dir: t.TempDir()})
		if _, err := st.Next(patient(t), 0); err != nil {
			t.Fatal(err)
		}
		list, err := st.Next(patient(t), 0)
		if whole && (err != nil || len(list[0].Versions) != 1) || !whole && !errors.Is(err, ErrCompacted) {
			t.Errorf("whole: %v; got %v, %v", whole, list, err)
		}
	}
}

// Reads wait for a large deletion. A new watch would not be current, and lose it to a compaction.
func TestWatchOutlastsReadsThatTimeOut(t *testing.T) {
	f, source := newFake(t)
	f.braid = true
	st := follow(t, source, Cursor{Revision: 1}, SpoolOptions{})
	eventually(t, func() bool { return st.State(1).Verified })
	f.locked(func() { f.timeouts = 2 })
	eventually(t, func() (over bool) { f.locked(func() { over = f.timeouts == 0 }); return over })
	f.write("k=v")
	if _, err := st.Next(patient(t), 0); err != nil {
		t.Fatal(err)
	}
	f.locked(func() {
		if f.fragmenting != 1 {
			t.Errorf("%d watches were opened", f.fragmenting)
		}
	})
}
