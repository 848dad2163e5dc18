package engine

import (
	"runtime"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// yieldingFS makes flushes and compactions give way to whoever else has something to do, each time they have
// written a few blocks of a table or of a file of values. They are loops of a second and more, and on a machine of
// two cores the two of them are as many as there are threads to run anything: a request, which passes from
// goroutine to goroutine a dozen times, would wait for the scheduler to interrupt them each time, which it
// does after ten milliseconds.
//
// They stop yielding while they are behind, because writers would otherwise outrun them into a write stall.
type yieldingFS struct {
	vfs.FS
	behind *atomic.Bool
	// valueBytes were added to blocks since the last yield.
	valueBytes *atomic.Int64
}

func (fs yieldingFS) yield() {
	if fs.valueBytes.Store(0); !fs.behind.Load() && runtime.GOMAXPROCS(0) <= yieldProcsMax {
		runtime.Gosched()
	}
}

// countValues also yields by the size of values before compression: one write can hold dozens of compressed blocks.
// The extractor is Pebble's only call for each value that it separates from its key.
func (fs yieldingFS) countValues(extract pebble.ShortAttributeExtractor) pebble.ShortAttributeExtractor {
	return func(key []byte, prefixLen int, value []byte) (pebble.ShortAttribute, error) {
		if fs.valueBytes.Add(int64(len(value))) >= yieldEveryWrites*blockBytes {
			fs.yield()
		}
		return extract(key, prefixLen, value)
	}
}

// yieldProcsMax is the largest GOMAXPROCS at which flushes and compactions can occupy every processor.
const yieldProcsMax = 5

// Create implements vfs.FS.
func (fs yieldingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err == nil && runtime.GOMAXPROCS(0) <= yieldProcsMax && holdsBlocks(name) {
		f = &yieldingFile{File: f, fs: fs}
	}
	return f, err
}

// Unwrap implements vfs.FS.
func (fs yieldingFS) Unwrap() vfs.FS { return fs.FS }

type yieldingFile struct {
	vfs.File
	fs     yieldingFS
	writes int
}

// yieldEveryWrites counts Pebble's writes, each of which is a block, or 4 KiB of compressed ones.
const yieldEveryWrites = 2

func (f *yieldingFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	if f.writes++; f.writes%yieldEveryWrites == 0 {
		f.fs.yield()
	}
	return n, err
}
