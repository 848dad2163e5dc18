package engine

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A format is the layout of a store directory: keys, values, comparer and merger as this
// package writes them. Every change that older code could misread needs a new one.
const (
	// formatFirst is only read. Open raises it.
	formatFirst = 2
	// formatMetadata may also hold versions with their metadata in the key.
	formatMetadata = 3
)

const (
	formatFile    = "FORMAT"
	formatTmpFile = "FORMAT.tmp"
	formatFmt     = "braid engine %d\n"
	importPrefix  = "import-"
)

// ErrFormat says that a directory holds something this version cannot open.
var ErrFormat = errors.New("engine: directory cannot be opened by this version")

// checkFormat reads the directory's format record, or writes one into a directory without
// Pebble's files. It comes before Pebble opens anything, so that a newer store is left untouched.
func checkFormat(fs vfs.FS, dir string) (format int, err error) {
	path := fs.PathJoin(dir, formatFile)
	f, err := fs.Open(path)
	if isNotExist(err) {
		return formatMetadata, createFormat(fs, dir)
	}
	if err != nil {
		return 0, fmt.Errorf("engine: %w", err)
	}
	text, err := io.ReadAll(io.LimitReader(f, 256))
	if err = errors.Join(err, f.Close()); err != nil {
		return 0, fmt.Errorf("engine: read %s: %w", path, err)
	}
	var v int
	if _, err := fmt.Sscanf(string(text), formatFmt, &v); err != nil {
		return 0, fmt.Errorf("%w: %s does not name a format: %q", ErrFormat, path, text)
	}
	if v != formatFirst && v != formatMetadata {
		return 0, fmt.Errorf("%w: %s says format %d, this version knows %d and %d: use the version that wrote it, or an empty directory",
			ErrFormat, path, v, formatFirst, formatMetadata)
	}
	return v, nil
}

func createFormat(fs vfs.FS, dir string) error {
	names, err := fs.List(dir)
	if err != nil {
		return fmt.Errorf("engine: %w", err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, "MANIFEST-") || strings.HasPrefix(name, "CURRENT") || strings.HasPrefix(name, "marker.") {
			return fmt.Errorf("%w: %s holds %s but no %s file", ErrFormat, dir, name, formatFile)
		}
	}
	return writeFormat(fs, dir)
}

// writeFormat records the current format atomically and durably.
func writeFormat(fs vfs.FS, dir string) error {
	tmp := fs.PathJoin(dir, formatTmpFile)
	f, err := fs.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("engine: %w", err)
	}
	_, err = fmt.Fprintf(f, formatFmt, formatMetadata)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("engine: write %s: %w", tmp, err)
	}
	if err := fs.Rename(tmp, fs.PathJoin(dir, formatFile)); err != nil {
		return fmt.Errorf("engine: %w", err)
	}
	return syncDir(fs, dir)
}

// removeImports deletes what a crash left of incoming snapshots.
func removeImports(fs vfs.FS, dir string) error {
	names, err := fs.List(dir)
	if err != nil {
		return fmt.Errorf("engine: %w", err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, importPrefix) && !strings.HasPrefix(name, countsMarker) {
			if err := fs.RemoveAll(fs.PathJoin(dir, name)); err != nil {
				return fmt.Errorf("engine: remove left import: %w", err)
			}
		}
	}
	return nil
}
