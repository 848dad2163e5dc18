package dirhandle

import (
	"errors"
	"io/fs"

	"golang.org/x/sys/unix"
)

// identify asks for no timestamp and no fresh attributes, because either can cost a write or a round trip to a file
// server.
func (d *Dir) identify(path string) (fileID, error) {
	var st unix.Statx_t
	err := unix.Statx(int(d.self.Fd()), d.relative(path), unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st)
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM) { // Linux before 4.11, or a seccomp profile
		return d.statID(path)
	}
	if err != nil {
		return fileID{}, &fs.PathError{Op: "statx", Path: path, Err: err}
	}
	return fileID{unix.Mkdev(st.Dev_major, st.Dev_minor), st.Ino}, nil
}
