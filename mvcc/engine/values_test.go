package engine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// Values of the tests are short: most have files of their own all the same, and some do not.
func init() {
	valuesApart.MinimumSize = 12
	mixEvidenceBytes = 0
}

// TestDiskBytesAfterRestart: files of values that were there before count.
func TestDiskBytesAfterRestart(t *testing.T) {
	fs := vfs.NewMem()
	for life := range 2 {
		e, err := Open(Options{Dir: "d", FS: fs})
		if err != nil {
			t.Fatal(err)
		}
		if life == 0 {
			b := e.NewBatch()
			value := make([]byte, 1<<20)
			_, _ = rand.NewChaCha8([32]byte{}).Read(value) // never fails
			if err := b.Put(&mvcc.Version{Key: []byte("k"), Mod: 2, Create: 2, Version: 1, Value: value}); err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(b.Commit(), b.Close(), e.Flush()); err != nil {
				t.Fatal(err)
			}
		}
		if n := e.DiskBytes(); n < 1<<20 || n > 2<<20 {
			t.Errorf("life %d: %d bytes on the disk", life, n)
		}
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestSpaceComesBack: what was overwritten and collected leaves the disk, although each file of values still
// holds one that is alive.
func TestSpaceComesBack(t *testing.T) {
	e, err := Open(Options{Dir: "d", FS: vfs.NewMem(), MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}()
	rng := rand.NewChaCha8([32]byte{1})
	value := make([]byte, 1<<10)
	rev := mvcc.Revision(1)
	created := map[string]mvcc.Revision{}
	put := func(key string) {
		rev++
		if created[key] == 0 {
			created[key] = rev
		}
		_, _ = rng.Read(value) // never fails
		b := e.NewBatch()
		if err := b.Put(&mvcc.Version{Key: []byte(key), Mod: rev, Create: created[key], Version: int64(rev), Value: value}); err != nil {
			t.Fatal(err)
		}
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
	}
	flush := func() {
		if err := e.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	const rounds, hot = 4, 500 // one flush a round
	for i := range rounds {
		put(fmt.Sprintf("kept%d", i))
		for k := range hot {
			put(fmt.Sprintf("hot%d", k))
		}
		flush()
	}
	if n := e.DiskBytes(); n < rounds*hot<<10 {
		t.Fatalf("%d bytes on the disk: nothing to give back", n)
	}
	st, err := collect(context.Background(), e, mvcc.Span{}, 0, rev)
	if err != nil || !st.Complete {
		t.Fatal(st, err)
	}
	const alive = (rounds + hot) << 10
	flush()
	// Merged once, so that nothing but the values' own files can hold what is dead.
	if err := e.db.Compact(context.Background(), []byte{0}, []byte{0xff}, false); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(3 * time.Minute); e.DiskBytes() > 2*alive; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d bytes on the disk for %d that are alive", e.DiskBytes(), alive)
		}
	}
}
