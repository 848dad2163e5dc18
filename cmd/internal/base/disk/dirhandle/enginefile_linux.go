package dirhandle

import (
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

func (f engineFile) Preallocate(offset, length int64) error {
	return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, offset, length)
}

func (f engineFile) Prefetch(offset, length int64) error {
	return unix.Fadvise(int(f.Fd()), offset, length, unix.FADV_WILLNEED)
}

func (f engineFile) SyncData() error { return unix.Fdatasync(int(f.Fd())) }

// SyncTo bounds the dirty pages of a file that is being written. Like Pebble, it relies on sync_file_range only on ext4,
// since other file systems may ignore that call.
func (f engineFile) SyncTo(length int64) (fullSync bool, err error) {
	var st unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &st) == nil && st.Type == unix.EXT4_SUPER_MAGIC {
		err = unix.SyncFileRange(int(f.Fd()), 0, length, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE)
		if err != unix.ENOSYS {
			return false, err
		}
	}
	err = f.SyncData()
	return err == nil, err
}

func diskUsage(dir *os.File) (vfs.DiskUsage, error) {
	var st unix.Statfs_t
	err := unix.Fstatfs(int(dir.Fd()), &st)
	unit := uint64(st.Frsize)
	usage := vfs.DiskUsage{AvailBytes: unit * st.Bavail, TotalBytes: unit * st.Blocks, UsedBytes: unit * (st.Blocks - st.Bfree)}
	return usage, os.NewSyscallError("fstatfs", err)
}
