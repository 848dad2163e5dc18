package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"braid/cmd/internal/base/disk/dirhandle"
	"braid/raftstore/wal"
)

// ReplaceFile durably replaces a file in a data directory. A crash leaves the old content or the new.
func ReplaceFile(path string, data []byte) error {
	dir, err := dirhandle.Open(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("data directory is not writable: %w", err)
	}
	return errors.Join(ReplaceIn(dir, path, data), dir.Close())
}

// ReplaceIn is ReplaceFile for a file that lies directly in an open directory.
func ReplaceIn(dir *dirhandle.Dir, path string, data []byte) error {
	return replaceIf(dir, path, data, func() error { return nil })
}

// replaceIf discards the new content if wanted fails just before the rename.
func replaceIf(dir *dirhandle.Dir, path string, data []byte, wanted func() error) error {
	tmp := path + ".tmp"
	f, err := dir.OpenFile(tmp, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("data directory is not writable: %w", err)
	}
	_, err = f.Write(data)
	err = errors.Join(err, f.Sync(), f.Close())
	if err != nil {
		return err
	}
	if err := wanted(); err != nil {
		return errors.Join(err, dir.Remove(tmp))
	}
	err = dir.Rename(tmp, path)
	if err != nil {
		return err
	}
	return dir.Sync()
}

// Rename durably renames a file or folder within its directory.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return wal.OS.SyncDir(filepath.Dir(to))
}
