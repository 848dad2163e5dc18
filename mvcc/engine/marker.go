package engine

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerFS orders the steps by which Pebble switches to a new manifest or format, which it does at every start. Pebble
// 2.1.7 creates the manifest, creates an empty marker file that names it, removes the old marker, and only then syncs
// the directory. A file system that reorders those steps can leave a marker without its manifest after a power cut
// (cockroachdb/pebble issue 5825), or no marker at all.
type markerFS struct{ vfs.FS }

// Create implements vfs.FS.
func (fs markerFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if !strings.HasPrefix(fs.PathBase(name), "marker.") {
		return fs.FS.Create(name, category)
	}
	dir := fs.PathDir(name)
	if err := syncDir(fs.FS, dir); err != nil {
		return nil, err
	}
	f, err := fs.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(f.Sync(), syncDir(fs.FS, dir)); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Unwrap implements vfs.FS.
func (fs markerFS) Unwrap() vfs.FS { return fs.FS }

func syncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return fmt.Errorf("engine: %w", err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("engine: sync %s: %w", dir, err)
	}
	return nil
}
