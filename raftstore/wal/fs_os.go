package wal

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"unsafe"
)

// OS is the operating system's file system. It writes with direct IO where that is available.
var OS = NewFS(byPath{}, true)

// CachedOS is OS with all writes in the page cache: for a log that is not synced.
var CachedOS = NewFS(byPath{}, false)

// Dir resolves the paths of a log's files. Its methods are those of package os, and FS.Inode.
type Dir interface {
	OpenFile(name string, flag int, perm os.FileMode) (*os.File, error)
	Rename(oldName, newName string) error
	Remove(name string) error
	Inode(name string) (uint64, error)
}

// NewFS returns the operating system's file system as dir reaches it, with direct IO if that is set and available.
func NewFS(dir Dir, direct bool) FS { return osFS{dir, direct} }

type osFS struct {
	Dir
	direct bool
}

// byPath resolves each path anew.
type byPath struct{}

func (byPath) OpenFile(name string, flag int, perm os.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, perm)
}

func (byPath) Rename(oldName, newName string) error { return os.Rename(oldName, newName) }

func (byPath) Remove(name string) error { return os.Remove(name) }

func (byPath) Inode(name string) (uint64, error) {
	info, err := os.Stat(name)
	if err != nil {
		return 0, err
	}
	return info.Sys().(*syscall.Stat_t).Ino, nil
}

// readOnlyFS lets a Reader work on a read-only mount.
type readOnlyFS struct{ osFS }

func (readOnlyFS) Open(name string) (File, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	return osFile{f}, nil
}

func (fs osFS) MkdirAll(dir string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	if parent := filepath.Dir(dir); parent != dir {
		if err := fs.MkdirAll(parent); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return osFS{Dir: byPath{}}.SyncDir(filepath.Dir(dir))
}

func (fs osFS) Create(name string) (File, error) { return fs.open(name, os.O_CREATE|os.O_TRUNC) }

func (fs osFS) Open(name string) (File, error) { return fs.open(name, 0) }

func (fs osFS) open(name string, flag int) (File, error) {
	f, err := fs.OpenFile(name, os.O_RDWR|flag, 0o600)
	if err != nil {
		return nil, err
	}
	file := osFile{f}
	if fs.direct {
		if d := openDirect(fs.Dir, name); d != nil {
			return &directFile{osFile: file, direct: d}, nil
		}
	}
	return file, nil
}

func (fs osFS) List(dir string) ([]string, error) {
	d, err := fs.OpenFile(dir, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	ents, err := d.ReadDir(-1)
	err = errors.Join(err, d.Close())
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range ents {
		if e.Type().IsRegular() {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

func (fs osFS) SyncDir(dir string) error {
	d, err := fs.OpenFile(dir, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	err = d.Sync()
	if cerr := d.Close(); err == nil {
		err = cerr
	}
	return err
}

func (fs osFS) Lock(name string) (io.Closer, error) {
	f, err := fs.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		if cerr := f.Close(); cerr != nil {
			return nil, fmt.Errorf("%w (and closing it: %w)", err, cerr)
		}
		return nil, err
	}
	return f, nil
}

type osFile struct{ *os.File }

func (f osFile) Sync() error { return datasync(f.File) }

func (osFile) WriteUnit() int64 { return blockBytes }

func (f osFile) Preallocate(size int64) error { return preallocate(f.File, size) }

func (f osFile) Size() (int64, error) {
	st, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return st.Size(), nil
}

// directFile writes whole sectors past the page cache, and reads through it: the system drops the pages of what
// is written so. One goroutine writes at a time.
type directFile struct {
	osFile
	direct *os.File
	sector []byte // lies in memory as the device needs it
}

func (f *directFile) WriteAt(b []byte, off int64) (n int, err error) {
	if off%alignBytes != 0 || len(b)%alignBytes != 0 {
		return f.File.WriteAt(b, off)
	}
	if aligned(b) { // as large slices are
		return writeDirect(f.direct, b, off)
	}
	if f.sector == nil {
		f.sector = make([]byte, directCopyBytes+alignBytes)
		for !aligned(f.sector) {
			f.sector = f.sector[1:]
		}
	}
	for n < len(b) && err == nil {
		var m int
		m, err = writeDirect(f.direct, f.sector[:copy(f.sector[:directCopyBytes], b[n:])], off+int64(n))
		n += m
	}
	return n, err
}

func (f *directFile) Close() error { return errors.Join(f.direct.Close(), f.osFile.Close()) }

// directCopyBytes is the most that is copied and written at once. What is larger is aligned as a rule.
const directCopyBytes = 64 << 10

func aligned(b []byte) bool {
	return len(b) == 0 || uintptr(unsafe.Pointer(&b[0]))%alignBytes == 0
}
