package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// ErrOwnerKept reports that this root may not give files away, as without CAP_CHOWN. The files are intact.
var ErrOwnerKept = errors.New("this process may not change owners")

// InheritOwner gives some paths below dir, with their contents and the folders that lead to them, the user and group of
// like, which is relative to dir too.
// Offline commands call it for what they have written, so that a service can start after root has run them. Only root
// can give files away, so it does nothing for other users.
func InheritOwner(dir, like string, names ...string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	if err := chownTrees(dir, like, names); err != nil {
		return fmt.Errorf("failed to give the new files to the owner of %s: %w", filepath.Join(dir, like), err)
	}
	return nil
}

// chownTrees resolves dir only once and never leaves it, because the new owner may replace any path with a link. It
// changes a folder after its contents: the new owner can modify it from then on.
func chownTrees(dir, like string, names []string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	info, err := root.Lstat(like)
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	if owner.Uid == 0 {
		return nil
	}
	paths, err := listTrees(root, names)
	if err != nil {
		return err
	}
	for _, path := range slices.Backward(paths) {
		f, err := root.Open(path)
		if err != nil {
			return err
		}
		err = f.Chown(int(owner.Uid), int(owner.Gid))
		if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EINVAL) { // EINVAL: the user namespace lacks the id
			err = fmt.Errorf("%w: %w", ErrOwnerKept, err)
		}
		err = errors.Join(err, f.Sync(), f.Close())
		if err != nil {
			return err
		}
	}
	return nil
}

// listTrees lists each folder before its contents. It refuses links and special files, which no command writes.
func listTrees(root *os.Root, names []string) (paths []string, _ error) {
	visit := func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := root.Lstat(path) // WalkDir follows a link at its start
		if err != nil {
			return err
		}
		if !info.IsDir() && !info.Mode().IsRegular() {
			return fmt.Errorf("%s is neither a file nor a directory", path)
		}
		paths = append(paths, path)
		return nil
	}
	for _, name := range names {
		for i, c := range name {
			if c != filepath.Separator {
				continue
			}
			if err := visit(name[:i], nil, nil); err != nil {
				return nil, err
			}
		}
		if err := fs.WalkDir(root.FS(), name, visit); err != nil {
			return nil, err
		}
	}
	return paths, nil
}
