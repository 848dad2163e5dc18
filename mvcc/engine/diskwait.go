package engine

import (
	"container/list"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// DiskWait is the age of the oldest unfinished write, sync or directory change, or zero.
func (e *Engine) DiskWait() time.Duration { return e.diskOps.oldest() }

// diskOps tracks the file operations in progress. Pebble's vfs.WithDiskHealthChecks samples only
// every two seconds and does not report when a stall ends.
type diskOps struct {
	mu      sync.Mutex
	started list.List // of time.Time, oldest first
}

func (d *diskOps) begin() *list.Element {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.started.PushBack(time.Now())
}

func (d *diskOps) end(op *list.Element) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.started.Remove(op)
}

func (d *diskOps) oldest() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if op := d.started.Front(); op != nil {
		return time.Since(op.Value.(time.Time))
	}
	return 0
}

// timedFS tracks the operations that flushes, compactions and ingests wait for. Deletions are
// left out: they run in the background and can be slow on a healthy disk.
type timedFS struct {
	vfs.FS
	ops *diskOps
}

func (fs timedFS) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return timedFile{f, fs.ops}, nil
}

func (fs timedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	defer fs.ops.end(fs.ops.begin())
	return fs.wrap(fs.FS.Create(name, category))
}

func (fs timedFS) OpenDir(name string) (vfs.File, error) { return fs.wrap(fs.FS.OpenDir(name)) }

func (fs timedFS) Link(from, to string) error {
	defer fs.ops.end(fs.ops.begin())
	return fs.FS.Link(from, to)
}

func (fs timedFS) Rename(from, to string) error {
	defer fs.ops.end(fs.ops.begin())
	return fs.FS.Rename(from, to)
}

func (fs timedFS) Unwrap() vfs.FS { return fs.FS }

type timedFile struct {
	vfs.File
	ops *diskOps
}

func (f timedFile) Write(p []byte) (int, error) {
	defer f.ops.end(f.ops.begin())
	return f.File.Write(p)
}

func (f timedFile) Preallocate(offset, length int64) error {
	defer f.ops.end(f.ops.begin())
	return f.File.Preallocate(offset, length)
}

func (f timedFile) Sync() error {
	defer f.ops.end(f.ops.begin())
	return f.File.Sync()
}

func (f timedFile) SyncData() error {
	defer f.ops.end(f.ops.begin())
	return f.File.SyncData()
}

func (f timedFile) SyncTo(length int64) (bool, error) {
	defer f.ops.end(f.ops.begin())
	return f.File.SyncTo(length)
}
