package dirhandle

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
)

// Folder is an open directory that the next start will look for under its name in a parent.
type Folder struct {
	*Dir
	parent *Dir
	id     atomic.Pointer[fileID] // to which the name led last
	link   string                 // the target, if the name is a symbolic link
}

// fileID identifies a file among all mounted file systems.
type fileID struct{ device, inode uint64 }

// OpenFolder opens an existing directory in d. Its name may be a symbolic link to any place.
func (d *Dir) OpenFolder(name string) (*Folder, error) {
	dir, err := Open(filepath.Join(d.Path(), name))
	if err != nil {
		return nil, err
	}
	f := &Folder{Dir: dir, parent: d}
	f.link = f.readLink()
	id, err := dir.identify(dir.Path())
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	f.id.Store(&id)
	return f, nil
}

func (f *Folder) readLink() string {
	target, _ := f.parent.root.Readlink(f.parent.relative(f.Path())) // it fails for anything but a link
	return target
}

// FindMissing returns the folder's path if its name no longer leads to it, or "". An error proves nothing.
func (f *Folder) FindMissing() (string, error) {
	found, err := f.foundByName()
	if found || err != nil || f.movedWithLink() {
		return "", err
	}
	return f.Path(), nil
}

// Inode is Dir.Inode, except that no file exists in a folder that is missing.
func (f *Folder) Inode(path string) (uint64, error) {
	missing, err := f.FindMissing()
	if missing != "" {
		return 0, &fs.PathError{Op: "stat", Path: missing, Err: fs.ErrNotExist}
	}
	inode, statErr := f.Dir.Inode(path)
	if statErr != nil {
		return 0, statErr
	}
	return inode, err
}

func (f *Folder) foundByName() (bool, error) {
	id, err := f.parent.identify(f.Path())
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR), errors.Is(err, syscall.ELOOP):
		return false, nil
	case err != nil || id == *f.id.Load():
		return err == nil, err
	}
	shown, err := f.showsNewFile()
	if shown {
		f.id.Store(new(id))
	}
	return shown, err
}

// showsNewFile decides whether another number means another directory: some file systems change numbers by themselves.
func (f *Folder) showsNewFile() (shown bool, err error) {
	path := filepath.Join(f.Path(), ".probe-"+rand.Text())
	file, err := f.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil // the open directory was deleted
	}
	if err != nil {
		return false, err
	}
	err = file.Close()
	_, lookup := f.parent.identify(path)
	if !errors.Is(lookup, fs.ErrNotExist) && !errors.Is(lookup, syscall.ENOTDIR) {
		err = errors.Join(err, lookup)
	}
	return lookup == nil, errors.Join(err, f.Remove(path))
}

// movedWithLink reports whether the parent was moved, and its link is unchanged. The target may have moved with it,
// and the next start then mends the link from its flags.
func (f *Folder) movedWithLink() bool {
	if f.link == "" || f.readLink() != f.link {
		return false
	}
	open, openErr := f.parent.self.Stat()
	atPath, pathErr := os.Stat(f.parent.Path())
	return openErr != nil || pathErr != nil || !os.SameFile(open, atPath)
}
