package diskspace

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"braid/cmd/internal/testonly/mounttest"
)

func TestInodeCountsOfOtherFileSystems(t *testing.T) {
	for name, c := range map[string]struct {
		total, free uint64
		lacks       bool
	}{
		"ceph-fuse":            {5000, 0, false},
		"the kernel's CephFS":  {5000, 1<<64 - 1, false},
		"btrfs":                {0, 0, false},
		"ext4":                 {1 << 20, 257, false},
		"ext4, nearly used up": {1 << 20, 256, true},
		"ext4, with one inode": {1 << 20, 1, true},
	} {
		dir := t.TempDir()
		f := &fileSystem{statfs: func(_ string, out *syscall.Statfs_t) error {
			out.Files, out.Ffree = c.total, c.free
			return nil
		}}
		if u, err := f.usage(dir); err != nil || u.LacksInodes != c.lacks {
			t.Errorf("%s: %+v, %v", name, u, err)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("%s: the directory has %v, %v", name, left, err)
		}
	}
}

func TestInodesThatAreReallyUsedUp(t *testing.T) {
	mounttest.Run(t, func(mounttest.Namespace) {
		dir := t.TempDir()
		if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=64m,nr_inodes=50"); err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := syscall.Unmount(dir, 0); err != nil {
				t.Error(err)
			}
		}()
		for i := 0; os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), nil, 0o600) == nil; i++ {
		}
		if s, err := Assess(dir); err != nil || !s.LacksInodes || s.Level != Full {
			t.Errorf("%+v, %v", s, err)
		}
	})
}
