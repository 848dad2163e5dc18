package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"braid/cmd/internal/backup/objstore"
	"braid/raftstore/wal"
)

// Create starts a backup in dir, which must be absent or empty.
func Create(dir string, o Options) (*Writer, error) {
	entries, err := os.ReadDir(dir)
	absent := errors.Is(err, fs.ErrNotExist)
	if absent {
		err = wal.OS.MkdirAll(filepath.Clean(dir))
	}
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if e.Name() != "lost+found" {
			return nil, fmt.Errorf("backup directory %s is not empty (%s): each backup needs a new or empty directory", dir, e.Name())
		}
	}
	d := directory{objstore.Dir(dir)}
	w := newWriter(context.Background(), d, o)
	if absent {
		w.madeDir = dir
	}
	if err := w.mark(); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

// directory is the store of one backup. The marker keeps other writers and all readers out, so it writes files in
// place, and works on file systems without hard links.
type directory struct{ objstore.Dir }

func (d directory) Create(_ context.Context, name string) (objstore.Writer, error) {
	dir := d.String()
	if name == manifestFile {
		f, err := os.OpenFile(filepath.Join(dir, incompleteFile), os.O_WRONLY|os.O_TRUNC, 0)
		return markerFile{&directFile{File: f}}, err
	}
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	return &directFile{File: f}, err
}

type directFile struct {
	*os.File
	closed bool
}

func (f *directFile) Commit() error {
	if err := f.Sync(); err != nil {
		return errors.Join(err, f.Abort())
	}
	f.closed = true
	return f.Close()
}

func (f *directFile) Abort() error {
	if f.closed {
		return nil
	}
	f.closed = true
	own, err := f.Stat()
	err = errors.Join(err, f.Close())
	if found, statErr := os.Stat(f.Name()); statErr != nil || !os.SameFile(own, found) {
		return errors.Join(err, statErr) // the directory was replaced
	}
	return errors.Join(err, os.Remove(f.Name()))
}

// markerFile turns the marker into the manifest with one rename, after everything else is durable.
type markerFile struct{ *directFile }

func (f markerFile) Commit() error {
	dir := filepath.Dir(f.Name())
	if err := errors.Join(f.Sync(), f.Abort(), wal.OS.SyncDir(dir)); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), filepath.Join(dir, manifestFile)); err != nil {
		return err
	}
	return wal.OS.SyncDir(dir)
}

// Abort keeps the marker, which must outlast the other files.
func (f markerFile) Abort() error {
	if f.closed {
		return nil
	}
	f.closed = true
	return f.Close()
}
