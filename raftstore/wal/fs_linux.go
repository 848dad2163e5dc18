package wal

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// openDirect opens a file once more for writes past the page cache; nil when the system does not say that
// single sectors can be written so (Linux before 6.1, tmpfs, disks with sectors of 4096 bytes).
func openDirect(dir Dir, name string) *os.File {
	f, err := dir.OpenFile(name, os.O_WRONLY|syscall.O_DIRECT, 0)
	if err != nil {
		return nil
	}
	var st unix.Statx_t
	err = unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_DIOALIGN, &st)
	if err != nil || st.Mask&unix.STATX_DIOALIGN == 0 || st.Dio_offset_align == 0 ||
		st.Dio_offset_align > alignBytes || st.Dio_mem_align > alignBytes {
		_ = f.Close() // nothing was written
		return nil
	}
	return f
}

// datasync is fdatasync: it skips the modification time, which no recovery needs, and with a
// file of settled size and extents so spares the file system's own journal.
func datasync(f *os.File) error {
	for {
		err := fdatasync(f)
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}

func preallocate(f *os.File, size int64) error {
	for {
		err := syscall.Fallocate(int(f.Fd()), 0, 0, size)
		switch {
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.EOPNOTSUPP), errors.Is(err, syscall.ENOSYS):
			// The file system cannot reserve; the zero fill that follows does it the slow way.
			return f.Truncate(size)
		default:
			return os.NewSyscallError("fallocate", err)
		}
	}
}

// DropCache implements CacheDropper.
func (f osFile) DropCache() error {
	if err := f.Sync(); err != nil {
		return err
	}
	return os.NewSyscallError("fadvise", unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
}
