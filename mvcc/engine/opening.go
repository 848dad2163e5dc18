package engine

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// openingFS cancels LSM compactions until pebble.Open has returned. Open flushes, which starts any that are due, and
// then waits for them: many seconds on a large store. Pebble retries them after that wait.
type openingFS struct {
	vfs.FS
	opened *atomic.Bool
}

// Create implements vfs.FS.
func (fs openingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if !fs.opened.Load() && holdsBlocks(name) && category != memTableFlush {
		return nil, pebble.ErrCancelledCompaction
	}
	return fs.FS.Create(name, category)
}

// Unwrap implements vfs.FS.
func (fs openingFS) Unwrap() vfs.FS { return fs.FS }
