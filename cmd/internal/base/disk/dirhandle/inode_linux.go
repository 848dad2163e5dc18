package dirhandle

import (
	"errors"
	"io/fs"

	"golang.org/x/sys/unix"
)

// Inode returns the number of the file that has a path. It asks for no timestamp and no fresh attributes, because
// either can cost a write or a round trip to a file server.
func (d *Dir) Inode(path string) (uint64, error) {
	var st unix.Statx_t
	err := unix.Statx(int(d.self.Fd()), d.relative(path), unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st)
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM) { // Linux before 4.11, or a seccomp profile
		return d.statInode(path)
	}
	if err != nil {
		return 0, &fs.PathError{Op: "statx", Path: path, Err: err}
	}
	return st.Ino, nil
}
