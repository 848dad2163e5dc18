// Package memlock keeps the files of a running store in the page cache. Some virtual machines evict idle pages within a
// minute, and a benchmark would then measure their device.
package memlock

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Tree locks files below a directory. Its methods must not be called concurrently.
type Tree struct {
	dir    string
	wanted func(name string) bool
	files  map[fileID]*file
}

// fileID survives a rename. A locked file keeps its inode, so no new file can have the same one.
type fileID struct{ device, inode uint64 }

type file struct {
	mappings [][]byte
	bytes    int64 // that they cover
	seen     bool
}

// New returns a Tree that locks the files whose names are wanted. It locks nothing before Update.
func New(dir string, wanted func(name string) bool) *Tree {
	return &Tree{dir: dir, wanted: wanted, files: map[fileID]*file{}}
}

// Usage is the disk space of a tree, in bytes.
type Usage struct{ Wanted, All int64 }

// ErrLock marks a failure to lock. The Usage that comes with it is valid.
var ErrLock = errors.New("failed to lock files in memory (that needs CAP_IPC_LOCK or a higher ulimit -l)")

// Update locks what has been written, and releases deleted files. Their disk space is not free until then.
func (t *Tree) Update() (u Usage, err error) {
	var errLock error
	err = filepath.Walk(t.dir, func(path string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) && path != t.dir {
			return nil
		}
		if err != nil || !info.Mode().IsRegular() {
			return err
		}
		const blockBytes = 512 // the unit of st_blocks
		used := info.Sys().(*syscall.Stat_t).Blocks * blockBytes
		u.All += used
		if !t.wanted(info.Name()) {
			return nil
		}
		u.Wanted += used
		if err := t.follow(path, info); err != nil && errLock == nil {
			errLock = fmt.Errorf("%w: %s: %w", ErrLock, info.Name(), err)
		}
		return nil
	})
	for id, f := range t.files {
		if !f.seen {
			err = errors.Join(err, f.release())
			delete(t.files, id)
		}
		f.seen = false
	}
	if err != nil {
		return u, err
	}
	return u, errLock
}

// Close releases all files.
func (t *Tree) Close() (err error) {
	for _, f := range t.files {
		err = errors.Join(err, f.release())
	}
	clear(t.files)
	return err
}

func identify(info fs.FileInfo) fileID {
	st := info.Sys().(*syscall.Stat_t)
	return fileID{uint64(st.Dev), st.Ino}
}

func (t *Tree) follow(path string, info fs.FileInfo) error {
	id := identify(info)
	f := t.files[id]
	if f == nil {
		f = &file{}
		t.files[id] = f
	}
	f.seen = true
	if info.Size() < f.bytes {
		if err := f.release(); err != nil {
			return err
		}
	}
	if info.Size() == f.bytes {
		return nil
	}
	return f.extend(path, info)
}

// extend locks the part that the file has gained. A file that was replaced or cut meanwhile is left to the next Update.
func (f *file) extend(path string, info fs.FileInfo) error {
	opened, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer opened.Close()
	changed := func() bool {
		now, err := opened.Stat()
		return err == nil && (!os.SameFile(now, info) || now.Size() < info.Size())
	}
	if changed() {
		return nil
	}
	from := f.bytes - f.bytes%int64(os.Getpagesize())
	mapping, err := syscall.Mmap(int(opened.Fd()), from, int(info.Size()-from), syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		return err
	}
	err = syscall.Mlock(mapping)
	if err == nil {
		f.mappings = append(f.mappings, mapping)
		f.bytes = info.Size()
		return nil
	}
	if changed() {
		err = nil
	}
	return errors.Join(err, syscall.Munmap(mapping))
}

func (f *file) release() (err error) {
	for _, mapping := range f.mappings {
		err = errors.Join(err, syscall.Munmap(mapping))
	}
	f.mappings, f.bytes = nil, 0
	return err
}
