package dirhandle

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// engineFS is Pebble's file system in a Dir. Only the owner can access what it creates.
type engineFS struct{ dir *Dir }

// EngineFS returns the file system for a state engine in d.
func (d *Dir) EngineFS() vfs.FS { return engineFS{d} }

// outside reports whether a path is not in the directory. Pebble syncs the directory's parents when it opens.
func (e engineFS) outside(path string) bool { return !filepath.IsLocal(e.dir.relative(path)) }

func (e engineFS) open(path string, flag int, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := e.dir.OpenFile(path, flag, 0o600)
	if err != nil {
		return nil, err
	}
	file := engineFile{f}
	for _, opt := range opts {
		opt.Apply(file)
	}
	return file, nil
}

// Create removes an existing file and does not truncate it, because it may have other links.
func (e engineFS) Create(path string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	const flag = os.O_RDWR | os.O_CREATE | os.O_EXCL
	f, err := e.open(path, flag)
	if !errors.Is(err, fs.ErrExist) {
		return f, err
	}
	err = e.Remove(path)
	if err != nil {
		return nil, err
	}
	return e.open(path, flag)
}

func (e engineFS) Open(path string, opts ...vfs.OpenOption) (vfs.File, error) {
	return e.open(path, os.O_RDONLY, opts...)
}

func (e engineFS) OpenReadWrite(path string, _ vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return e.open(path, os.O_RDWR|os.O_CREATE, opts...)
}

func (e engineFS) OpenDir(path string) (vfs.File, error) {
	if e.outside(path) {
		return vfs.Default.OpenDir(path)
	}
	return e.open(path, os.O_RDONLY)
}

func (e engineFS) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	err := e.Rename(from, to)
	if err != nil {
		return nil, err
	}
	return e.OpenReadWrite(to, category)
}

func (e engineFS) Link(from, to string) error {
	return namedBoth(e.dir.root.Link(e.dir.relative(from), e.dir.relative(to)), from, to)
}

func (e engineFS) Remove(path string) error     { return e.dir.Remove(path) }
func (e engineFS) Rename(from, to string) error { return e.dir.Rename(from, to) }

func (e engineFS) RemoveAll(path string) error {
	return named(e.dir.root.RemoveAll(e.dir.relative(path)), path)
}

func (e engineFS) MkdirAll(path string, _ fs.FileMode) error {
	return named(e.dir.root.MkdirAll(e.dir.relative(path), 0o700), path)
}

// Lock goes by the path, because Pebble keeps its own table of the locks that this process holds.
func (e engineFS) Lock(path string) (io.Closer, error) {
	// Pebble would create the file with the modes of the umask.
	f, err := e.dir.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err == nil {
		err = f.Close()
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return vfs.Default.Lock(path)
}

func (e engineFS) List(path string) ([]string, error) {
	f, err := e.dir.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	names, err := f.Readdirnames(-1)
	return names, errors.Join(err, f.Close())
}

func (e engineFS) Stat(path string) (vfs.FileInfo, error) {
	if e.outside(path) {
		return vfs.Default.Stat(path)
	}
	return engineInfoOf(e.dir.Stat(path))
}

func (e engineFS) GetDiskUsage(string) (vfs.DiskUsage, error) { return diskUsage(e.dir.self) }

func (engineFS) PathBase(path string) string    { return filepath.Base(path) }
func (engineFS) PathDir(path string) string     { return filepath.Dir(path) }
func (engineFS) PathJoin(elem ...string) string { return filepath.Join(elem...) }
func (engineFS) Unwrap() vfs.FS                 { return nil }

// engineFile is a vfs.File. Pebble has no way to make one from an open file.
type engineFile struct{ *os.File }

func (f engineFile) Stat() (vfs.FileInfo, error) { return engineInfoOf(f.File.Stat()) }

type engineInfo struct{ fs.FileInfo }

func engineInfoOf(info fs.FileInfo, err error) (vfs.FileInfo, error) {
	if err != nil {
		return nil, err
	}
	return engineInfo{info}, nil
}

// DeviceID serves only the failover of Pebble's WAL, which the engine does not have.
func (engineInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }
