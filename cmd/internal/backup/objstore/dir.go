package objstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"braid/raftstore/wal"
)

// uploadPrefix starts the name of a file that is being written.
const uploadPrefix = ".upload-"

// Dir is the store in a directory, which only Prepare makes: a missing one may be on a volume that is not mounted.
// Writing needs a file system with hard links.
type Dir string

// Prepare makes a new store's directory, if it has one.
func Prepare(s Store) error {
	if d, ok := s.(Dir); ok {
		return wal.OS.MkdirAll(filepath.Clean(string(d)))
	}
	return nil
}

func (d Dir) String() string { return string(d) }

func (d Dir) path(name string) string { return filepath.Join(string(d), filepath.FromSlash(name)) }

// Create implements Store.
func (d Dir) Create(ctx context.Context, name string) (Writer, error) {
	if err := errors.Join(ctx.Err(), CheckName(name)); err != nil {
		return nil, err
	}
	target := d.path(name)
	for attempt := 1; ; attempt++ {
		var f *os.File
		err := d.mkdir(path.Dir(name))
		if err == nil {
			f, err = os.CreateTemp(filepath.Dir(target), uploadPrefix)
		}
		if err == nil {
			return &dirWriter{ctx: ctx, dir: d, name: name, file: f, target: target}, nil
		}
		// A Delete may have removed the directory while it was empty.
		if !errors.Is(err, fs.ErrNotExist) || attempt == 10 {
			return nil, err
		}
	}
}

// mkdir makes a subdirectory and its parents, but not the root.
func (d Dir) mkdir(dir string) error {
	if _, err := os.Stat(d.path(dir)); err == nil || dir == "." {
		return err
	}
	if err := d.mkdir(path.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(d.path(dir), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return wal.OS.SyncDir(d.path(path.Dir(dir)))
}

type dirWriter struct {
	ctx    context.Context
	dir    Dir
	name   string
	file   *os.File
	target string
	err    error // the first failure, or fs.ErrClosed
	closed bool
}

func (w *dirWriter) Write(p []byte) (n int, err error) {
	if w.err == nil {
		w.err = w.ctx.Err()
	}
	if w.err == nil {
		n, w.err = w.file.Write(p)
	}
	return n, w.err
}

func (w *dirWriter) Commit() error {
	if err := errors.Join(w.err, w.ctx.Err()); err != nil {
		return errors.Join(err, w.Abort())
	}
	err := w.file.Sync()
	if err == nil {
		err = w.link()
	}
	if err = errors.Join(err, w.Abort()); err != nil && !errors.Is(err, ErrExists) {
		return err
	}
	// An existing object may be the caller's own, from an attempt that failed here.
	return cmp.Or(wal.OS.SyncDir(filepath.Dir(w.target)), err)
}

// link gives the file its name. A rename would replace another writer's object.
func (w *dirWriter) link() error {
	err := os.Link(w.file.Name(), w.target)
	switch {
	case errors.Is(err, fs.ErrExist):
		// NFS reports this for our own link if it had to repeat the request.
		own, ownErr := w.file.Stat()
		found, foundErr := os.Stat(w.target)
		if err := errors.Join(ownErr, foundErr); err != nil || os.SameFile(own, found) {
			return err
		}
		return fmt.Errorf("%s: %w", w.target, ErrExists)
	case errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EPERM):
		return fmt.Errorf("the file system must support hard links: %w", err)
	}
	return err
}

func (w *dirWriter) Abort() error {
	if w.closed {
		return nil
	}
	w.closed, w.err = true, fs.ErrClosed
	defer w.dir.prune(path.Dir(w.name))
	return errors.Join(w.file.Close(), removeFile(w.file.Name()))
}

func removeFile(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Open implements Store.
func (d Dir) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := errors.Join(ctx.Err(), CheckName(name)); err != nil {
		return nil, err
	}
	return os.DirFS(string(d)).Open(name)
}

// Delete implements Store. It also removes the subdirectories that become empty.
func (d Dir) Delete(ctx context.Context, name string) error {
	if err := errors.Join(ctx.Err(), CheckName(name)); err != nil {
		return err
	}
	if err := removeFile(d.path(name)); err != nil {
		return err
	}
	// Callers rely on the order of their deletions.
	if err := wal.OS.SyncDir(d.path(path.Dir(name))); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	d.prune(path.Dir(name))
	return nil
}

// prune removes dir and its parents up to the first that cannot be removed, usually because it is not empty.
func (d Dir) prune(dir string) {
	for dir != "." && syscall.Rmdir(d.path(dir)) == nil {
		dir = path.Dir(dir)
	}
}

// List implements Store. It holds the names in one directory, and in its parents, in memory.
func (d Dir) List(ctx context.Context, prefix, after string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		_, err := d.walk(ctx, "", prefix, after, func(f Info) bool { return isUpload(f.Name) || yield(f, nil) })
		if err != nil {
			yield(Info{}, err)
		}
	}
}

// Sweep implements Store.
func (d Dir) Sweep(ctx context.Context, prefix string, before time.Time) error {
	var removeErr error
	_, err := d.walk(ctx, "", prefix, "", func(f Info) bool {
		if isUpload(f.Name) && f.Modified.Before(before) {
			removeErr = removeFile(d.path(f.Name))
			d.prune(path.Dir(f.Name))
		}
		return removeErr == nil
	})
	return errors.Join(err, removeErr)
}

func isUpload(name string) bool { return strings.HasPrefix(path.Base(name), uploadPrefix) }

// walk visits the matching files below dir, which is empty or ends with a slash, while visit returns true.
func (d Dir) walk(ctx context.Context, dir, prefix, after string, visit func(Info) bool) (more bool, err error) {
	names, err := d.readDir(dir)
	if err := errors.Join(err, ctx.Err()); err != nil {
		return false, err
	}
	for _, name := range names {
		if strings.HasSuffix(name, "/") {
			overlaps := strings.HasPrefix(name, prefix) || strings.HasPrefix(prefix, name)
			if overlaps && (name > after || strings.HasPrefix(after, name)) {
				if more, err := d.walk(ctx, name, prefix, after, visit); !more {
					return false, err
				}
			}
		} else if strings.HasPrefix(name, prefix) && name > after {
			info, err := os.Stat(d.path(name))
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			if err != nil || !visit(Info{name, info.Size(), info.ModTime()}) {
				return false, err
			}
		}
	}
	return true, nil
}

// readDir returns the sorted paths of dir's entries. A directory's ends with a slash, so it sorts as its files do.
func (d Dir) readDir(dir string) ([]string, error) {
	entries, err := os.ReadDir(d.path(dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		name := dir + e.Name()
		isDir := e.IsDir()
		if e.Type() == fs.ModeSymlink {
			info, err := os.Stat(d.path(name))
			if err != nil {
				return nil, err
			}
			isDir = info.IsDir()
		}
		if isDir {
			name += "/"
		}
		if name != "lost+found/" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}
