package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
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
		case name == WALDir && IsEmpty(filepath.Join(dir, name)): // a mount point
		case name == "snapshots" && IsEmpty(filepath.Join(dir, name)): // made by a member whose data had been deleted
		case name == WALDir && restored && !HasWAL(dir): // the --wal-dir of an imported etcd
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

// HasWAL reports whether dir has a WAL of Braid, or may have. The folder may also be an empty mount point, or the
// --wal-dir of an etcd, whose files have other names.
func HasWAL(dir string) bool {
	folder := filepath.Join(dir, WALDir)
	if _, err := os.Lstat(folder); err != nil {
		return false
	}
	entries, err := os.ReadDir(folder)
	return err != nil || slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" && !etcdWALFile.MatchString(e.Name()) })
}

// HasState reports whether dir has files of a state engine, or may have.
func HasState(dir string) bool {
	folder := filepath.Join(dir, StateDir)
	_, err := os.Lstat(folder)
	return !errors.Is(err, fs.ErrNotExist) && !IsEmpty(folder)
}

// etcdWALFile matches etcd's segments, the one that it has allocated in advance, and the copy that it makes in a repair.
var etcdWALFile = regexp.MustCompile(`^([0-9a-f]{16}-[0-9a-f]{16}\.wal(\.broken)?|[0-9]+\.tmp)$`)

// Claims reports whether path is a folder of dir that Braid writes or deletes, or lies in one. The WAL's own folder does
// not count, because it can be shared.
func Claims(dir, path string) bool {
	path, err := filepath.Abs(path)
	for below := false; err == nil && path != filepath.Dir(path); path, below = filepath.Dir(path), true {
		if name := filepath.Base(path); sameFile(filepath.Dir(path), dir) {
			return reserved(name) && name != "member" && (name != WALDir || below)
		}
	}
	return false
}

// IsEmpty reports whether dir exists and holds nothing but a file system's own folder.
func IsEmpty(dir string) bool {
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
