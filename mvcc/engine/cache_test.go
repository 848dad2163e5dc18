package engine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestCacheSurvivesFullMemTables pins as many memtables as a write stall does.
func TestCacheSurvivesFullMemTables(t *testing.T) {
	const memTable = 256 << 10
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	e, err := Open(Options{Dir: "d", FS: vfs.NewMem(), MemTableBytes: memTable, CacheBytes: 2 * memTable})
	check(err)
	defer func() { check(e.Close()) }()
	for range memTablesMax {
		check(e.prepareIngest()) // writes the totals
		it, err := e.db.NewIter(nil)
		check(err)
		defer func() { check(it.Close()) }()
		check(e.Flush())
	}
	before := e.db.Metrics().BlockCache.Hits
	for range 10 {
		_, closer, err := e.db.Get(keyTotals)
		check(err)
		check(closer.Close())
	}
	if m := e.db.Metrics(); m.BlockCache.Hits == before {
		t.Errorf("no cache hits beside %d bytes of memtables", m.MemTable.Size+m.MemTable.ZombieSize)
	}
}
