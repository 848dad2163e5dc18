// Package dirhandle gives access to a directory through an open handle. A running member thus keeps to its own files
// when its directory is moved, and never touches another directory that takes the old path.
package dirhandle

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Dir is an open directory. Its methods take, and its errors name, paths that begin with the one given to Open.
type Dir struct {
	root  *os.Root
	self  *os.File // for the calls that os.Root lacks
	alias string   // see Locate
}

// Open opens an existing directory. The path may be a symbolic link.
func Open(path string) (*Dir, error) {
	root, err := os.OpenRoot(filepath.Clean(path))
	if err != nil {
		return nil, err
	}
	self, err := root.Open(".")
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	alias := fmt.Sprint("/proc/self/fd/", self.Fd())
	if _, err := os.Stat(alias); err != nil {
		alias = root.Name()
	}
	return &Dir{root, self, alias}, nil
}

// Path returns where the directory was when it was opened.
func (d *Dir) Path() string { return d.root.Name() }

// Locate returns a path that follows the directory if it is moved, for calls that take no handle and store no data. On
// a system without /proc, it is the path itself.
func (d *Dir) Locate(path string) string { return filepath.Join(d.alias, d.relative(path)) }

// Close leaves the files open that were opened through d.
func (d *Dir) Close() error { return errors.Join(d.self.Close(), d.root.Close()) }

// relative leaves a path unchanged that cannot be made relative, and os.Root then refuses it.
func (d *Dir) relative(path string) string {
	rel, err := filepath.Rel(d.Path(), path)
	if err != nil {
		return path
	}
	return rel
}

// named restores the full path in an error of os.Root.
func named(err error, path string) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		e.Path = path
	}
	return err
}

func namedBoth(err error, from, to string) error {
	if e, ok := errors.AsType[*os.LinkError](err); ok {
		e.Old, e.New = from, to
	}
	return err
}

// OpenFile is like os.OpenFile.
func (d *Dir) OpenFile(path string, flag int, perm fs.FileMode) (*os.File, error) {
	f, err := d.root.OpenFile(d.relative(path), flag, perm)
	return f, named(err, path)
}

// Stat is like os.Stat.
func (d *Dir) Stat(path string) (fs.FileInfo, error) {
	info, err := d.root.Stat(d.relative(path))
	return info, named(err, path)
}

// Remove is like os.Remove.
func (d *Dir) Remove(path string) error { return named(d.root.Remove(d.relative(path)), path) }

// Rename is like os.Rename.
func (d *Dir) Rename(from, to string) error {
	return namedBoth(d.root.Rename(d.relative(from), d.relative(to)), from, to)
}

// Sync makes the names in the directory durable.
func (d *Dir) Sync() error { return d.self.Sync() }

// Inode returns the number of the file that has a path.
func (d *Dir) Inode(path string) (uint64, error) {
	id, err := d.identify(path)
	return id.inode, err
}

// statID is identify without statx. Unlike os.Root, it follows links that leave the directory.
func (d *Dir) statID(path string) (fileID, error) {
	var st unix.Stat_t
	err := unix.Fstatat(int(d.self.Fd()), d.relative(path), &st, 0)
	if err != nil {
		return fileID{}, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	return fileID{uint64(st.Dev), st.Ino}, nil
}
