// Package logfile appends to a file that another program, such as logrotate, may move, delete or truncate at any time.
package logfile

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"gopkg.in/natefinch/lumberjack.v2"

	"braid/cmd/internal/base/disk/writable"
)

const (
	// defaultMaxSize is lumberjack's, in MiB.
	defaultMaxSize = 100
	// successorWait is how long logrotate gets to create the new file and set its owner, which takes three system calls.
	successorWait = 100 * time.Millisecond
)

// Options say how to open a File.
type Options struct {
	// Rotate makes the file rotate itself, as Rotation says in the JSON of --log-rotation-config-json.
	Rotate   bool
	Rotation string
	// Replay keeps recent writes in memory, and repeats those that a truncation has destroyed.
	Replay bool
}

// File is safe for concurrent use.
type File struct {
	path   string
	mode   fs.FileMode
	replay bool
	// rotator only renames, compresses and deletes. It must not write: it does not append, and renames what it cannot open.
	rotator *lumberjack.Logger
	sizeMax int64

	mu     sync.Mutex
	file   *os.File    // nil after a failure to open it
	opened fs.FileInfo // identifies file
	size   int64
	recent tail
	closed bool
}

// Open opens the file at once, so that an unusable one fails the start instead of every write.
func Open(path string, o Options) (*File, error) {
	f, err := newFile(path, o)
	if err != nil {
		return nil, err
	}
	if err := f.open(os.O_CREATE); err != nil {
		return nil, err
	}
	if o.Rotate && f.opened.Mode().IsRegular() {
		_, err := f.rotator.Write(nil) // applies the retention to old files
		if err := errors.Join(err, f.rotator.Close()); err != nil {
			return nil, errors.Join(err, f.file.Close())
		}
	}
	return f, nil
}

// Check returns the error that Open would, and changes nothing.
func Check(path string, o Options) error {
	f, err := newFile(path, o)
	if err != nil {
		return err
	}
	err = writable.File(f.path)
	if o.Rotate && errors.Is(err, fs.ErrNotExist) { // open creates the directory
		return writable.Dir(filepath.Dir(f.path))
	}
	return err
}

func newFile(path string, o Options) (*File, error) {
	if strings.HasSuffix(path, "/") { // Abs would drop the slash
		return nil, fmt.Errorf("%s is a directory; name a file in it", path)
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	f := &File{path: path, mode: 0o666, replay: o.Replay} // the modes are etcd's
	if o.Rotate {
		f.mode, f.rotator = 0o600, &lumberjack.Logger{}
		if err := json.Unmarshal([]byte(o.Rotation), f.rotator); err != nil {
			return nil, fmt.Errorf("invalid log rotation config: %w", err)
		}
		if f.rotator.MaxSize < 0 {
			return nil, errors.New("invalid log rotation config: maxsize must not be negative")
		}
		f.rotator.Filename, f.sizeMax = path, int64(cmp.Or(f.rotator.MaxSize, defaultMaxSize))<<20
	}
	return f, nil
}

func (f *File) open(flag int) error {
	if f.rotator != nil && flag&os.O_CREATE != 0 {
		if err := os.MkdirAll(filepath.Dir(f.path), 0o755); err != nil {
			return err
		}
	}
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND|flag, f.mode)
	if err != nil {
		return err
	}
	info, err := file.Stat()
	if err != nil {
		return errors.Join(err, file.Close())
	}
	f.file, f.opened, f.size, f.recent = file, info, info.Size(), tail{}
	return nil
}

// Write appends to the file that now has the path. An empty write only catches up with a rotation.
func (f *File) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return 0, os.ErrClosed
	}
	if f.file != nil && !f.opened.Mode().IsRegular() { // nobody rotates a device or a pipe
		return f.file.Write(p)
	}
	if _, err := f.follow(); err != nil || len(p) == 0 {
		return 0, err
	}
	if err := f.makeRoom(int64(len(p))); err != nil {
		return 0, err
	}
	for {
		n, err := f.append(p)
		if err != nil {
			return n, err
		}
		// A file that was moved during the write may have been compressed without it.
		if reopened, err := f.follow(); err != nil || !reopened {
			return n, err
		}
	}
}

func (f *File) append(p []byte) (int, error) {
	n, err := f.file.Write(p)
	f.size += int64(n)
	if f.replay {
		f.recent.add(time.Now(), p[:n])
	}
	return n, err
}

// follow catches up with what other programs have done to the path.
func (f *File) follow() (reopened bool, _ error) {
	if f.file == nil {
		return true, f.open(os.O_CREATE)
	}
	info, err := os.Stat(f.path)
	if err != nil || !os.SameFile(info, f.opened) {
		return true, f.reopen()
	}
	if info.Size() == f.size {
		return false, nil
	}
	var destroyed []byte
	if info.Size() < f.size {
		destroyed = f.recent.uncopied(f.path, f.size)
	}
	f.size, f.recent = info.Size(), tail{}
	_, err = f.append(destroyed)
	return false, err
}

// reopen waits briefly before it creates the file, because logrotate moves aside one that it has not created itself.
func (f *File) reopen() error {
	old := f.file
	f.file = nil
	if err := old.Close(); err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < successorWait; time.Sleep(time.Millisecond) {
		if f.open(0) == nil {
			return nil
		}
	}
	return f.open(os.O_CREATE)
}

// makeRoom rotates the file if a write would exceed its size.
func (f *File) makeRoom(n int64) error {
	if f.rotator == nil || f.size+n <= f.sizeMax {
		return nil
	}
	if n > f.sizeMax {
		return fmt.Errorf("write length %d exceeds maximum file size %d", n, f.sizeMax)
	}
	if err := errors.Join(f.rotator.Rotate(), f.rotator.Close()); err != nil {
		return err
	}
	return f.reopen()
}

// Sync flushes the file to its disk.
func (f *File) Sync() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.file == nil {
		return nil
	}
	return f.file.Sync()
}

// Close closes the file. It may be called again.
func (f *File) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	file := f.file
	f.file, f.closed = nil, true
	if file == nil {
		return nil
	}
	return file.Close()
}
