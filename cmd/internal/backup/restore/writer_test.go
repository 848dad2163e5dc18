package restore

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
	"braid/mvcc/engine"
)

func TestWriterDetachesAcrossBatches(t *testing.T) {
	for _, size := range []int{0, batchBytes} {
		dir := t.TempDir()
		err := new(Result).fill(dir, Options{}, func(w *writer) error {
			for i, v := range []mvcc.Version{
				{Key: []byte("a"), Version: 1, Lease: 1}, {Key: []byte("b"), Version: 1, Lease: 1}, {Key: []byte("c"), Version: 1, Lease: 1},
				{Key: []byte("a"), Version: 2, Lease: 2}, {Key: []byte("b")}, {Key: []byte("c"), Version: 2}, {Key: []byte("c"), Version: 3, Lease: 1},
			} {
				if v.Mod = mvcc.Revision(i + 2); v.Version > 0 {
					v.Create, v.Value = 2, make([]byte, size)
				}
				check(t, w.Key(&v))
			}
			return nil
		})
		check(t, err)
		eng, err := engine.Open(engine.Options{Dir: filepath.Join(dir, datadir.StateDir)})
		check(t, err)
		got := ""
		check(t, eng.Attached([]int64{1, 2}, mvcc.Span{}, func(lease int64, key []byte) bool {
			got += fmt.Sprintf("%d:%s ", lease, key)
			return true
		}))
		if check(t, eng.Close()); got != "1:c 2:a " {
			t.Errorf("with values of %d bytes, the leases have %s", size, got)
		}
	}
}

func TestRestoreLeavesNothingToMigrate(t *testing.T) {
	dir := t.TempDir()
	var percents []int64
	_, err := Run(t.Context(), lettersBackup(t), dir, Options{Progress: func(done, total int64) {
		percents = append(percents, 100*done/total)
	}})
	check(t, err)
	if !slices.IsSorted(percents) || !slices.Contains(percents, keysPercent) {
		t.Errorf("the progress was %v", percents)
	}
	eng, err := engine.Open(engine.Options{Dir: filepath.Join(dir, datadir.StateDir)})
	check(t, err)
	if eng.Migrated() != 1 {
		t.Errorf("the migration is at %v", eng.Migrated())
	}
	if got, want := eng.LiveKeys(), int64(len(keyList(letters))); got != want {
		t.Errorf("restored %d keys, want %d", got, want)
	}
	check(t, eng.Close())
}
