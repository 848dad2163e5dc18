package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"braid/raftstore/wal"
)

// Lock creates dir if necessary and locks it until the result is closed or the process ends. It must precede
// every other access. If another process uses dir, Lock changes nothing and returns wal.ErrInUse.
//
// The lock is on the directory itself, so it survives the replacement of any file inside.
func Lock(dir string) (io.Closer, error) {
	if err := wal.OS.MkdirAll(filepath.Clean(dir)); err != nil {
		return nil, fmt.Errorf("cannot create data directory: %w", err)
	}
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("cannot create data directory: %s is a file", dir)
	}
	lock, err := flock(dir, os.O_RDONLY)
	if err != nil {
		return nil, lockError(dir, err)
	}
	// Releases that support only cluster version 1 lock nothing but the log.
	logLock, err := flock(filepath.Join(dir, WALDir, "LOCK"), os.O_RDWR)
	if err == nil {
		err = logLock.Close()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.EROFS) {
		return nil, errors.Join(lockError(dir, err), lock.Close())
	}
	return lock, nil
}

type fileLock struct{ file *os.File }

// Close unlocks explicitly: a child process that is being started shares the descriptor until it calls exec.
func (l fileLock) Close() error {
	return errors.Join(syscall.Flock(int(l.file.Fd()), syscall.LOCK_UN), l.file.Close())
}

func flock(path string, flag int) (io.Closer, error) {
	f, err := os.OpenFile(path, flag, 0)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return fileLock{f}, nil
}

func lockError(dir string, err error) error {
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return fmt.Errorf("%w: %s", wal.ErrInUse, dir)
	}
	return fmt.Errorf("failed to lock data directory %s: %w", dir, err)
}
