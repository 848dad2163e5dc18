package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/corruption/repair"
	"braid/raftstore/wal"
)

// A data directory may be a mount point, so its parts are replaced one by one:
//
//  1. The new parts and an empty folder for the old ones are made durable below workDir.
//  2. Their parent is renamed to committedDir. A crash before this keeps the old state; after it,
//     Resume installs the new one.
//  3. The old parts move into their folder, which then moves up under its final name.
//  4. The new parts move up.
//
// The identity leaves first and arrives last, so no build starts on a mixture.
const (
	workDir      = ".recovering"
	committedDir = ".recovered"
	outgoingDir  = "old"
)

// etcdDir is left by an import from etcd, or by an earlier release that recorded its order for tests.
const etcdDir = "member"

var oldParts = []string{datadir.IdentityFile, datadir.WALDir, datadir.StateDir, datadir.RestoredFile, etcdDir}

func backupDir(dir string, generation uint64) string {
	return filepath.Join(dir, fmt.Sprintf("pre-recovery-%016x", generation))
}

// checkMovable refuses parts that are mount points, because renaming them would fail after the commit.
func checkMovable(dir string) error {
	for _, name := range oldParts {
		part := filepath.Join(dir, name)
		if info, err := os.Lstat(part); err != nil || !info.IsDir() {
			continue // a symbolic link can be moved, and opening a part reports any error
		}
		// A bind mount may be on the same device. Linux refuses a rename across mounts even for a missing file.
		const missing = ".mount-probe"
		if diskspace.Separate(dir, part) || errors.Is(os.Rename(filepath.Join(part, missing), filepath.Join(dir, missing)), syscall.EXDEV) {
			return fmt.Errorf("%s is a mount point, which recovery cannot move aside: mount it elsewhere and put a symbolic link with its absolute path in its place", part)
		}
	}
	return nil
}

// commit replaces the parts of dir with those in built, which are durable.
func commit(fsys wal.FS, dir, built string) error {
	if err := fsys.MkdirAll(filepath.Join(built, outgoingDir)); err != nil {
		return err
	}
	name, err := filepath.Rel(dir, built)
	if err != nil {
		return err
	}
	// The identity shows who runs the member. A shared volume itself may belong to root.
	if err := datadir.InheritOwner(dir, datadir.IdentityFile, name); err != nil {
		return fmt.Errorf("%s is unchanged; repeat the recovery as its owner: %w", dir, err)
	}
	if err := move(fsys, built, filepath.Join(dir, committedDir)); err != nil {
		return err
	}
	return resume(fsys, dir)
}

// Committed reports whether dir holds a recovery that was interrupted after its commit.
func Committed(dir string) (bool, error) { return exists(filepath.Join(dir, committedDir)) }

// Resume completes a recovery that was interrupted after its commit, or removes the files of one
// that was interrupted before. The caller holds the directory's lock.
func Resume(dir string) error { return resume(wal.OS, dir) }

func resume(fsys wal.FS, dir string) error {
	err := os.RemoveAll(filepath.Join(dir, workDir))
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("failed to remove the scratch files of an interrupted recovery; remove %s as the user who ran it: %w", filepath.Join(dir, workDir), err)
	}
	if err == nil {
		err = install(fsys, dir)
	}
	if err != nil {
		return fmt.Errorf("failed to complete the recovery of %s: %w", dir, err)
	}
	return nil
}

func install(fsys wal.FS, dir string) error {
	incoming := filepath.Join(dir, committedDir)
	outgoing := filepath.Join(incoming, outgoingDir)
	if pending, err := exists(incoming); !pending {
		return err
	}
	// The last process may have died between a rename and its sync.
	if err := errors.Join(fsys.SyncDir(dir), fsys.SyncDir(incoming)); err != nil {
		return err
	}
	if pending, err := exists(outgoing); err != nil {
		return err
	} else if pending {
		next, err := identify(incoming)
		if err != nil {
			return err
		}
		quarantines, err := repair.Leftovers(dir)
		if err != nil {
			return err
		}
		if err := moveParts(fsys, dir, outgoing, slices.Concat(oldParts, quarantines)...); err != nil {
			return err
		}
		if err := move(fsys, outgoing, backupDir(dir, next.restored.ID)); err != nil {
			return err
		}
	}
	if err := moveParts(fsys, incoming, dir, datadir.StateDir, datadir.RestoredFile, datadir.IdentityFile); err != nil {
		return err
	}
	if err := fsys.Remove(incoming); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

// moveParts moves those of the names that are still in from.
func moveParts(fsys wal.FS, from, to string, names ...string) error {
	for _, name := range names {
		present, err := exists(filepath.Join(from, name))
		if present {
			err = move(fsys, filepath.Join(from, name), filepath.Join(to, name))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func move(fsys wal.FS, from, to string) error {
	if err := fsys.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(fsys.SyncDir(filepath.Dir(to)), fsys.SyncDir(filepath.Dir(from)))
}

func exists(path string) (bool, error) {
	_, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
