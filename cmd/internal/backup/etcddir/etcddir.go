// Package etcddir reads the data directory of a stopped etcd 3.4 or later. It never writes to that directory.
//
// It uses etcd's own WAL decoder and applier, so a replayed request has the effect that it has when etcd restarts.
package etcddir

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Dir locates etcd's files.
type Dir struct {
	Data string // --data-dir
	WAL  string // --wal-dir; optional
}

// Member returns the folder that etcd creates in its data directory.
func (d Dir) Member() string { return filepath.Join(d.Data, "member") }

// Database returns the path of the bbolt file.
func (d Dir) Database() string { return filepath.Join(d.Member(), "snap", "db") }

func (d Dir) walDir() string {
	if d.WAL != "" {
		return d.WAL
	}
	return filepath.Join(d.Member(), "wal")
}

// Fingerprint returns a value that changes whenever etcd commits to the database, or "" if there is no database.
func (d Dir) Fingerprint() (string, error) {
	const metaBytes = 2 * 64 << 10 // bbolt's two meta pages, at the largest page size
	f, err := os.Open(d.Database())
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer f.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, io.LimitReader(f, metaBytes))
	return fmt.Sprintf("%x", sum.Sum(nil)), err
}
