package restore

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/testonly/mounttest"
	"braid/mvcc"
)

// A node on a full disk can only rewrite files that fit its reserve.
func TestRestoredFilesSuitTheDisk(t *testing.T) {
	mounttest.Run(t, func(ns mounttest.Namespace) {
		const capacity = 64 << 20
		disk := t.TempDir()
		ns.Tmpfs(disk, capacity)
		dir := filepath.Join(disk, datadir.StateDir)
		err := new(Result).fill(disk, Options{}, func(w *writer) error {
			random := rand.NewChaCha8([32]byte{})
			for rev := mvcc.Revision(2); rev < 4000; rev++ {
				v := mvcc.Version{Key: fmt.Appendf(nil, "key%d", rev), Mod: rev, Create: rev, Version: 1, Value: make([]byte, 1000)}
				_, _ = random.Read(v.Value) // cannot fail
				if err := w.Key(&v); err != nil {
					return err
				}
			}
			return nil
		})
		check(t, err)
		files, err := os.ReadDir(dir)
		check(t, err)
		for _, f := range files {
			info, err := f.Info()
			check(t, err)
			if info.Size() > capacity/128 {
				t.Errorf("%s has %d bytes", f.Name(), info.Size())
			}
		}
	})
}
