package trust

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"
	"sync"

	"go.uber.org/zap"
)

// reloader has the last usable content of a file, or of files that belong together.
type reloader[T any] struct {
	kind  string // of the first file, for messages
	paths []string
	parse func(contents [][]byte) (*T, error)
	log   *zap.Logger

	mu       sync.Mutex
	contents [][]byte // that gave the value
	value    *T
	failure  string // logged once
}

// load reads the files. If they are unusable, it returns the previous value, if any, with the reason. The pointer stays
// the same while the content does. A nil reloader has no value.
func (r *reloader[T]) load() (*T, error) {
	if r == nil {
		return nil, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	err := r.read()
	if err == nil {
		r.failure = ""
	} else if r.value != nil && err.Error() != r.failure {
		r.failure = err.Error()
		r.log.Warn("failed to reload "+r.kind, zap.Strings("paths", r.paths), zap.Error(err))
	}
	return r.value, err
}

// current is load for a handshake, which goes on with the previous value. load has logged the failure.
func (r *reloader[T]) current() *T {
	value, _ := r.load()
	return value
}

// check returns an error if the files have never been usable.
func (r *reloader[T]) check() error {
	value, err := r.load()
	if value != nil {
		return nil
	}
	return err
}

func (r *reloader[T]) read() error {
	var contents [][]byte
	for _, path := range r.paths {
		content, err := os.ReadFile(path)
		if err != nil {
			return fmt.Errorf("failed to load the %s: %w", r.kind, err)
		}
		contents = append(contents, content)
	}
	if slices.EqualFunc(contents, r.contents, bytes.Equal) {
		return nil
	}
	value, err := r.parse(contents)
	if err != nil {
		return fmt.Errorf("the %s %s %w", r.kind, r.paths[0], err)
	}
	if r.contents != nil {
		r.log.Info("reloaded "+r.kind, zap.Strings("paths", r.paths))
	}
	r.contents, r.value = contents, value
	return nil
}

// Files reloads a node's TLS files. Its listeners, its dialers and the doctor share it, so that they agree on the last
// usable content of each file.
type Files struct {
	log *zap.Logger

	mu    sync.Mutex
	cas   []*reloader[authorities]
	pairs []*reloader[keyPair]
	lists []*reloader[revocations]
}

// NewFiles takes a logger, which may be nil.
func NewFiles(log *zap.Logger) *Files { return &Files{log: cmp.Or(log, zap.NewNop())} }

// share returns the known reloader of the same paths, or else adds r. It returns nil if a path is empty.
func share[T any](f *Files, known *[]*reloader[T], r *reloader[T]) *reloader[T] {
	if slices.Contains(r.paths, "") {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, other := range *known {
		if slices.Equal(other.paths, r.paths) {
			return other
		}
	}
	r.log, *known = f.log, append(*known, r)
	return r
}

func (f *Files) authorities(path string) *reloader[authorities] {
	parse := func(contents [][]byte) (*authorities, error) { return parseAuthorities(contents[0]) }
	return share(f, &f.cas, &reloader[authorities]{kind: "CA file", paths: []string{path}, parse: parse})
}

func (f *Files) keyPair(cert, key string) *reloader[keyPair] {
	parse := func(contents [][]byte) (*keyPair, error) { return parseKeyPair(contents[0], contents[1]) }
	return share(f, &f.pairs, &reloader[keyPair]{kind: "certificate", paths: []string{cert, key}, parse: parse})
}

func (f *Files) revocations(path string) *reloader[revocations] {
	parse := func(contents [][]byte) (*revocations, error) { return parseRevocations(contents[0]) }
	return share(f, &f.lists, &reloader[revocations]{kind: "certificate revocation list", paths: []string{path}, parse: parse})
}
