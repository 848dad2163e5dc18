package engine

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// layoutStore returns a store and a function that overwrites keys with 1,000-byte values, as a replica does, and flushes.
func layoutStore(t *testing.T, o Options) (*Engine, func(keys int)) {
	o.Dir, o.FS = "d", vfs.NewMem()
	e, err := Open(o)
	succeeds(t, err)
	t.Cleanup(func() { succeeds(t, e.Close()) })
	e.pressure.growing.Store(false) // no early flushes
	v, random := blobVersion(0), rand.NewChaCha8([32]byte{})
	return e, func(keys int) {
		b := e.NewBatch()
		for i := range keys {
			v.Key, v.Mod = fmt.Appendf(nil, "key%06d", i), v.Mod+1
			_, _ = random.Read(v.Value) // cannot fail
			succeeds(t, b.Put(&v))
		}
		succeeds(t, errors.Join(b.SetPosition(1, []byte("position")), b.Commit(), b.Close(), e.Flush()))
	}
}

func allTables(t *testing.T, e *Engine) []pebble.SSTableInfo {
	levels, err := e.db.SSTables()
	succeeds(t, err)
	return slices.Concat(levels...)
}

func TestRevisionIndexHasItsOwnTables(t *testing.T) {
	e, write := layoutStore(t, Options{})
	check := func(when string) {
		index := 0
		for _, table := range allTables(t, e) {
			first, last := table.Smallest.UserKey[0], table.Largest.UserKey[0]
			if first == spaceIndex && last == spaceIndex {
				index++
			} else if first <= spaceIndex && last >= spaceIndex {
				t.Errorf("after %s, a table spans %q to %q", when, first, last)
			}
		}
		if index == 0 {
			t.Errorf("after %s, no table holds only the index", when)
		}
	}
	write(10)
	write(10)
	check("flushes")
	succeeds(t, e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	check("an LSM compaction")
}

func TestTableSizeFollowsMemTableAndDisk(t *testing.T) {
	const keys = 6000 // 6 MB
	for _, tc := range []struct {
		o           Options
		least, most int
	}{
		{Options{}, 1, 1},
		{Options{MemTableBytes: 16 << 20}, 3, 3},
		{Options{TableBytesMax: 1 << 20}, 4, 8},
	} {
		e, write := layoutStore(t, tc.o)
		write(keys)
		tables := slices.DeleteFunc(allTables(t, e), func(t pebble.SSTableInfo) bool { return t.Smallest.UserKey[0] != spaceUser })
		if len(tables) < tc.least || len(tables) > tc.most {
			t.Errorf("memtable %d, limit %d: %d tables of versions, want %d to %d", tc.o.MemTableBytes, tc.o.TableBytesMax, len(tables), tc.least, tc.most)
		}
	}
}
