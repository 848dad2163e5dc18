package engine

import (
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// lsmCompaction is the category under which Pebble creates the output of an LSM compaction.
const lsmCompaction vfs.DiskWriteCategory = "pebble-compaction"

// readGuard fails all LSM compactions once a table could not be read. Pebble 2.1.7 forgets a failed read of the value
// of a compaction's last key, and would replace the inputs by a table in which that value is empty (cockroachdb/pebble
// issue 6253). The guard cannot tell whose read failed, so after any such error the next compaction stops the engine.
type readGuard struct {
	vfs.FS
	failure atomic.Pointer[error]
}

// Unwrap implements vfs.FS.
func (g *readGuard) Unwrap() vfs.FS { return g.FS }

func (g *readGuard) noteFailure(path string, cause error) {
	err := fmt.Errorf("failed to read %s: %w", path, cause)
	g.failure.CompareAndSwap(nil, &err)
}

func (g *readGuard) err() error {
	if err := g.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Open implements vfs.FS.
func (g *readGuard) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := g.FS.Open(name, opts...)
	if err == nil && strings.HasSuffix(name, ".sst") {
		f = guardedTable{f, g, name}
	}
	return f, err
}

// Create implements vfs.FS.
func (g *readGuard) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category != lsmCompaction {
		return g.FS.Create(name, category)
	}
	if err := g.err(); err != nil {
		return nil, err
	}
	f, err := g.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	return guardedOutput{f, g}, nil
}

type guardedTable struct {
	vfs.File
	guard *readGuard
	path  string
}

func (f guardedTable) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, offset)
	if err != nil {
		f.guard.noteFailure(f.path, err)
	}
	return n, err
}

// guardedOutput is closed after its compaction has read all of its values.
type guardedOutput struct {
	vfs.File
	guard *readGuard
}

func (f guardedOutput) Close() error {
	if err := f.File.Close(); err != nil {
		return err
	}
	return f.guard.err()
}
