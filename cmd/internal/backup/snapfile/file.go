// Package snapfile reads etcd's database files, which is what snapshots are.
package snapfile

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime/debug"
	"time"

	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"
)

// Open opens a database that is as long as it says of itself.
func Open(file string) (*bbolt.DB, error) {
	info, err := os.Stat(file)
	if err != nil {
		return nil, err
	}
	if info.Size() == 0 { // bbolt would make a database of it
		return nil, fmt.Errorf("%s is empty", file)
	}
	db, err := bbolt.Open(file, 0o400, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	switch {
	case errors.Is(err, fs.ErrPermission):
		return nil, err
	case errors.Is(err, bbolterrors.ErrTimeout):
		return nil, fmt.Errorf("%s is in use: stop the etcd whose file it is, or take a snapshot", file)
	case err != nil:
		return nil, fmt.Errorf("%s is not an etcd database, or is cut short: %w", file, err)
	}
	err = db.View(func(tx *bbolt.Tx) error {
		if info.Size() < tx.Size() {
			return fmt.Errorf("%s is damaged or cut short: it has %d bytes of %d", file, info.Size(), tx.Size())
		}
		return nil
	})
	if err != nil {
		_ = db.Close()
		return nil, err
	}
	return db, nil
}

// View reads a database. On a damaged page bbolt panics, or follows it to memory that is not there: errors here.
func View(db *bbolt.DB, read func(*bbolt.Tx) error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the file is damaged: %v", p)
		}
	}()
	return db.View(read)
}

// Checksum returns a file's SHA-256, and compares it with the one at its end unless skip is set.
func Checksum(file string, skip bool) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	size, sum := info.Size(), sha256.New()
	hashed := size%512 == sha256.Size // pages are larger
	if hashed {
		size -= sha256.Size
	} else if !skip && size%512 != 0 {
		return nil, fmt.Errorf("%s is damaged or cut short: its end is neither a page nor a checksum", file)
	} else if !skip {
		return nil, fmt.Errorf("%s has no checksum, as a file from an etcd's data directory: --skip-hash-check takes it as it is", file)
	}
	if _, err := io.CopyN(sum, f, size); err != nil {
		return nil, fmt.Errorf("reading %s: %w", file, err)
	}
	have := sum.Sum(nil)
	if hashed && !skip {
		want := make([]byte, sha256.Size)
		if _, err := io.ReadFull(f, want); err != nil {
			return nil, fmt.Errorf("reading %s: %w", file, err)
		}
		if !bytes.Equal(have, want) {
			return nil, fmt.Errorf("%s is damaged: its checksum is %x, and it says %x", file, have, want)
		}
	}
	return have, nil
}
