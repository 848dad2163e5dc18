package engine

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Fork creates in the new directory to a scratch copy of the closed store in from. The copy can
// be opened and written without changing the original. It refers to the original's immutable files
// by symbolic links, so it is valid only while the original stays closed and in place.
func Fork(from, to string) error {
	from, err := filepath.Abs(from)
	if err != nil {
		return fmt.Errorf("engine: fork: %w", err)
	}
	entries, err := os.ReadDir(from)
	if err == nil {
		err = os.Mkdir(to, 0o700)
	}
	for i := 0; i < len(entries) && err == nil; i++ {
		name := entries[i].Name()
		src, dst := filepath.Join(from, name), filepath.Join(to, name)
		switch ext := filepath.Ext(name); {
		case entries[i].IsDir() || name == "LOCK":
		case ext == ".sst" || ext == ".blob":
			err = os.Symlink(src, dst)
		default:
			err = vfs.Copy(vfs.Default, src, dst)
		}
	}
	if err != nil {
		return fmt.Errorf("engine: fork: %w", err)
	}
	return nil
}
