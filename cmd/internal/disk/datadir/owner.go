package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"syscall"
)

// InheritOwner gives some entries of dir, with their contents, the user and group of the file at like. Offline commands
// call it for what they have written, so that a service can start after root has run them. Only root can give files
// away, so it does nothing for other users.
func InheritOwner(like, dir string, names ...string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	var owner syscall.Stat_t
	err := syscall.Stat(like, &owner)
	if err == nil && owner.Uid != 0 {
		err = chownTrees(dir, names, int(owner.Uid), int(owner.Gid))
	}
	if err != nil {
		return fmt.Errorf("failed to give the new files in %s to the owner of %s: %w", dir, like, err)
	}
	return nil
}

// chownTrees follows no link out of dir, and changes a folder after its contents: the new owner can modify it from then on.
func chownTrees(dir string, names []string, uid, gid int) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	var paths []string
	for _, name := range names {
		err := fs.WalkDir(root.FS(), name, func(path string, _ fs.DirEntry, err error) error {
			paths = append(paths, path)
			return err
		})
		if err != nil {
			return err
		}
	}
	for _, path := range slices.Backward(paths) {
		f, err := root.Open(path)
		if err != nil {
			return err
		}
		err = errors.Join(f.Chown(uid, gid), f.Sync(), f.Close())
		if err != nil {
			return err
		}
	}
	return nil
}
