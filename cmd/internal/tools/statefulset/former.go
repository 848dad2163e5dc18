package statefulset

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/diskspace"
)

const formerInfix = ".removed-"

// moveAside renames a former member's data directory, and returns the new name. The data is never deleted: after a
// recovery with loss, it may be the only copy of acknowledged writes.
func moveAside(dir string, memberID uint64) (string, error) {
	name := fmt.Sprintf("%s%s%x", dir, formerInfix, memberID)
	// A restored cluster can repeat a member id.
	for to, n := name, 2; ; to, n = fmt.Sprintf("%s-%d", name, n), n+1 {
		if err := datadir.Rename(dir, to); !errors.Is(err, fs.ErrExist) {
			return to, err
		}
	}
}

// crampedBy returns a former member's directory beside dir that would not fit on the volume a second time, or "".
// Its size is the best estimate of what a new member needs.
func crampedBy(dir string, assess func(dir string) (diskspace.Status, error)) (string, error) {
	parent := filepath.Dir(dir)
	entries, err := os.ReadDir(parent)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	for _, e := range entries {
		former := filepath.Join(parent, e.Name())
		if !strings.HasPrefix(former, dir+formerInfix) {
			continue
		}
		size, err := treeBytes(former)
		if err != nil {
			return "", err
		}
		disk, err := assess(parent)
		if err != nil {
			return "", err
		}
		if disk.Capacity > 0 && disk.Spare() < size {
			return former, nil
		}
	}
	return "", nil
}

func treeBytes(dir string) (size int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			size += info.Size()
		}
		return err
	})
	return size, err
}
