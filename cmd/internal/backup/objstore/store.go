// Package objstore keeps immutable objects in a directory or an S3 bucket, optionally encrypted. It knows nothing of
// their content. The rules are in docs/design/backup.md.
package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"strings"
	"syscall"
	"time"
)

var (
	// ErrExists reports that another writer has taken an object's name.
	ErrExists = errors.New("the object already exists")
	// ErrUploadLost reports an object that was not stored, and has to be written again from its start.
	ErrUploadLost = errors.New("the server discarded the upload after a conflicting request")
)

// IsFull reports whether a write failed for lack of space or quota.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// Store is a set of objects. A name is a path with slashes, of which no element is empty or starts with a dot.
// All methods are safe for concurrent use.
type Store interface {
	// Create starts an object. ctx also governs the writer.
	Create(ctx context.Context, name string) (Writer, error)
	// Open reads an object; ctx also governs the reader. The error for an absent object matches fs.ErrNotExist.
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// List yields, in byte order, the objects whose names start with prefix and sort above after. An error ends it.
	List(ctx context.Context, prefix, after string) iter.Seq2[Info, error]
	// Delete removes an object. An absent one is no error.
	Delete(ctx context.Context, name string) error
	// Sweep discards unfinished uploads under prefix that began before a time, or that have been idle since.
	// It removes no object. A writer that is still running fails.
	Sweep(ctx context.Context, prefix string, before time.Time) error
	// String returns the directory or URL. It has no secrets.
	String() string
}

// Writer writes one object, which is invisible until Commit.
type Writer interface {
	io.Writer
	// Commit makes the whole object visible and durable, or fails with ErrExists. After another error the object
	// is either whole or absent, and may still appear. Of writers that race for one name with more than 8 MiB each,
	// several may succeed.
	Commit() error
	// Abort discards the upload, even if the context has ended. It does nothing after Commit or Abort.
	Abort() error
}

// Info describes an object.
type Info struct {
	Name     string
	Size     int64     // as stored, so with the overhead of encryption
	Modified time.Time // by the store's clock
}

// Put writes a small object.
func Put(ctx context.Context, s Store, name string, data []byte) error {
	w, err := s.Create(ctx, name)
	if err != nil {
		return err
	}
	if _, err := w.Write(data); err != nil {
		return errors.Join(err, w.Abort())
	}
	return w.Commit()
}

// Get reads a small object.
func Get(ctx context.Context, s Store, name string) ([]byte, error) {
	r, err := s.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

// Path returns an object's path or URL, for messages.
func Path(s Store, name string) string { return strings.TrimRight(s.String(), "/") + "/" + name }

// CheckName returns an error unless name is valid for an object.
func CheckName(name string) error {
	if !fs.ValidPath(name) || strings.Contains("/"+name, "/.") {
		return fmt.Errorf("invalid object name %q", name)
	}
	return nil
}
