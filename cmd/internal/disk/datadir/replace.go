package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"braid/raftstore/wal"
)

// ReplaceFile durably replaces a file in a data directory. A crash leaves the old content or the new.
func ReplaceFile(path string, data []byte) error { return replaceFile(path, data, Rename) }

func replaceFile(path string, data []byte, rename func(from, to string) error) error {
	f, err := os.OpenFile(path+".tmp", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("data directory is not writable: %w", err)
	}
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return rename(f.Name(), path)
}

// renameOver is Rename, but discards the file if the target is gone.
func renameOver(from, to string) error {
	if err := stillExists(to); err != nil {
		return errors.Join(err, os.Remove(from))
	}
	return Rename(from, to)
}

func stillExists(path string) error {
	if _, err := os.Lstat(path); err != nil {
		return fmt.Errorf("failed to update the data directory: %w", err)
	}
	return nil
}

// Rename durably renames a file or folder within its directory.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return wal.OS.SyncDir(filepath.Dir(to))
}
