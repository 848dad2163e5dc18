package engine

import (
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"braid/mvcc"
)

// Each crash keeps a random half of the files and directory entries that were not synced.
func TestPowerCutDuringOpen(t *testing.T) {
	const crashesPerOperation = 4
	fs := vfs.NewCrashableMem()
	e := openMem(t, fs)
	commitVersions(t, e, mvcc.Version{Key: []byte("k"), Value: []byte("v"), Mod: 2, Create: 2, Version: 1})
	succeeds(t, e.Flush())
	want := dump(t, e, mvcc.Span{}, 2)
	succeeds(t, e.Close())

	var mu sync.Mutex
	var crashes []*vfs.MemFS
	rng := rand.New(rand.NewPCG(1, 1))
	crashing := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpRemove && op.Kind != errorfs.OpCreate && op.Kind != errorfs.OpFileSync {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		for range crashesPerOperation {
			crashes = append(crashes, fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rng}))
		}
		return nil
	}))
	for range 3 {
		succeeds(t, openMem(t, crashing).Close())
	}
	for i, crashed := range crashes {
		e := openMem(t, crashed)
		if got := dump(t, e, mvcc.Span{}, 2); got != want {
			t.Errorf("after crash %d of %d the engine has\n%swant\n%s", i, len(crashes), got, want)
		}
		succeeds(t, e.Close())
	}
}
