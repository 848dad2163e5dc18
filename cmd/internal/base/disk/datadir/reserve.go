package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

// ReserveFile holds disk space for the time when there is no other. Its content means nothing.
const ReserveFile = "braid.reserve"

// releaseStep is small because another program may take whatever is released and not used.
const releaseStep = 256 << 10

var resizing sync.Mutex

// ReserveBytes returns the space that dir's reserve occupies, which in a sparse copy is less than its length.
func ReserveBytes(dir string) (int64, error) {
	var st syscall.Stat_t
	err := syscall.Stat(filepath.Join(dir, ReserveFile), &st)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return min(st.Size, st.Blocks*512), os.NewSyscallError("stat "+ReserveFile, err)
}

// SetReserve resizes dir's reserve without writing data. A file system that cannot preallocate reserves nothing.
func SetReserve(dir string, size int64) error {
	resizing.Lock()
	defer resizing.Unlock()
	f, err := os.OpenFile(filepath.Join(dir, ReserveFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(fileutil.Preallocate(f, size, true), f.Truncate(size), f.Close())
}

// ReleaseReserve gives up enough of dir's reserve for a write. It returns false if nothing was left.
func ReleaseReserve(dir string, bytes int64) (bool, error) {
	resizing.Lock()
	defer resizing.Unlock()
	size, err := ReserveBytes(dir)
	if size == 0 || err != nil {
		return false, err
	}
	err = os.Truncate(filepath.Join(dir, ReserveFile), max(0, size-bytes-releaseStep))
	return err == nil, err
}

// WithReserve repeats a small write while the disk is full and the reserve lasts.
func WithReserve(dir string, write func() error) error {
	for {
		err := write()
		if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
			return err
		}
		if released, releaseErr := ReleaseReserve(dir, 0); !released {
			return errors.Join(err, releaseErr)
		}
	}
}
