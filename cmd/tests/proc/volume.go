package proc

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// Volume is a size-limited file system in memory, for tests of a full disk.
type Volume struct{ Dir string }

// Mount creates dir and mounts a volume on it. It needs the permission to mount.
func Mount(dir string, sizeBytes int64) (*Volume, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=0700", sizeBytes)); err != nil {
		return nil, fmt.Errorf("failed to mount a tmpfs on %s: %w", dir, err)
	}
	return &Volume{Dir: dir}, nil
}

func (v *Volume) filler() string { return filepath.Join(v.Dir, "filler") }

// Fill takes all free space but leaveBytes, as another program on the same disk would.
func (v *Volume) Fill(leaveBytes int64) error {
	f, err := os.OpenFile(v.filler(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	chunk := make([]byte, 1<<20)
	for {
		var fs syscall.Statfs_t
		if err := syscall.Statfs(v.Dir, &fs); err != nil {
			return err
		}
		excess := int64(fs.Bavail)*int64(fs.Bsize) - leaveBytes
		if excess <= 0 {
			return nil
		}
		if _, err := f.Write(chunk[:min(excess, int64(len(chunk)))]); errors.Is(err, syscall.ENOSPC) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// Free returns the space that Fill took.
func (v *Volume) Free() error { return os.RemoveAll(v.filler()) }

// Unmount discards the volume and its contents.
func (v *Volume) Unmount() error { return syscall.Unmount(v.Dir, syscall.MNT_DETACH) }
