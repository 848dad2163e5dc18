package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"braid/raftstore/wal"
)

// ReplaceFile durably replaces a file in a data directory. A crash leaves the old content or the new.
func ReplaceFile(path string, data []byte) error {
	f, err := os.OpenFile(path+".tmp", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("data directory is not writable: %w", err)
	}
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return Rename(f.Name(), path)
}

// Rename durably renames a file or folder within its directory.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return wal.OS.SyncDir(filepath.Dir(to))
}
