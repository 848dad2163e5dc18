package datadir

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A data directory may hold unrelated files, as etcd's may: k3s and RKE2 keep their configuration there.
var (
	// earlyNames may exist before the first start completes.
	earlyNames = []string{IdentityFile, IdentityFile + ".tmp", ReserveFile, "fixtures", "lost+found"}
	// restoredNames are left by a finished restore, which may have ended before removing its folder.
	restoredNames = []string{RestoredFile, StateDir, RestoringDir}
	// memberNames are created, overwritten or deleted once there is an identity.
	memberNames = []string{WALDir, "snapshots", "member"}
)

// reserved reports whether an entry of that name is taken to be a member's data.
func reserved(name string) bool {
	return slices.Contains(restoredNames, name) || slices.Contains(memberNames, name) || strings.HasPrefix(name, "pre-recovery-")
}

// CheckUnused returns an error if dir holds a member's data other than an identity or a finished restore. It keeps a
// first start from overwriting or hiding data.
func CheckUnused(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("cannot read data directory: %w", err)
	}
	restored := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == RestoredFile })
	for _, e := range entries {
		switch name := e.Name(); {
		case !reserved(name), restored && (name == "member" || slices.Contains(restoredNames, name)):
		case name == WALDir && isEmpty(filepath.Join(dir, name)): // a mount point
		case name == RestoringDir:
			return fmt.Errorf("data directory %s holds a restore that has not finished: wait for it, or run braid restore again if it was cut short", dir)
		case name == "member":
			return fmt.Errorf("data directory %s was written by etcd but has no database at %s: move its member folder away, or run \"braid restore SNAPSHOT --data-dir NEW\" and start with --data-dir NEW",
				dir, filepath.Join(dir, "member", "snap", "db"))
		default:
			return fmt.Errorf("data directory %s is not empty (%s) and holds no identity.json: name another --data-dir, or move that entry away", dir, name)
		}
	}
	return nil
}

// HasWAL reports whether dir has a WAL folder that is not just an empty mount point.
func HasWAL(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, WALDir))
	return err == nil && !isEmpty(filepath.Join(dir, WALDir))
}

func isEmpty(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
}

// exclusive reports whether dir holds no unrelated files.
func exclusive(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return !reserved(e.Name()) && !slices.Contains(earlyNames, e.Name())
	})
}
