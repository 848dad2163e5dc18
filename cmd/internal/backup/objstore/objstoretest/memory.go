// Package objstoretest has an in-memory object store with fault injection.
package objstoretest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"braid/cmd/internal/backup/objstore"
)

// Op is a point at which an operation can fail.
type Op string

// A fault at Committed or Deleted is a lost response: the operation has taken effect.
const (
	Create    Op = "create"
	Write     Op = "write"
	Commit    Op = "commit"
	Committed Op = "committed"
	Open      Op = "open"
	List      Op = "list" // with the prefix, and then with each name
	Delete    Op = "delete"
	Deleted   Op = "deleted"
	Sweep     Op = "sweep"
)

// Memory implements objstore.Store. The zero value is empty and ready to use.
type Memory struct {
	mu      sync.Mutex // guards all fields
	objects map[string]object
	fault   func(Op, string) error
}

type object struct {
	data     []byte
	modified time.Time
}

// SetFault installs a function, or nil, whose error fails the operation. It may block and may use the store.
func (m *Memory) SetFault(fault func(op Op, name string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = fault
}

// Set stores an object even if it exists, without faults.
func (m *Memory) Set(name string, data []byte) { m.store(name, data, true) }

// Objects returns a copy of the contents.
func (m *Memory) Objects() map[string][]byte {
	all := map[string][]byte{}
	for name, o := range m.snapshot() {
		all[name] = bytes.Clone(o.data)
	}
	return all
}

func (m *Memory) snapshot() map[string]object {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.objects)
}

func (m *Memory) store(name string, data []byte, replace bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, taken := m.objects[name]; taken && !replace {
		return false
	}
	if m.objects == nil {
		m.objects = map[string]object{}
	}
	m.objects[name] = object{bytes.Clone(data), time.Now()}
	return true
}

func (m *Memory) step(ctx context.Context, op Op, name string) error {
	m.mu.Lock()
	fault := m.fault
	m.mu.Unlock()
	if err := ctx.Err(); err != nil || fault == nil {
		return err
	}
	return fault(op, name)
}

func (m *Memory) String() string { return "memory" }

// Create implements objstore.Store.
func (m *Memory) Create(ctx context.Context, name string) (objstore.Writer, error) {
	if err := errors.Join(objstore.CheckName(name), m.step(ctx, Create, name)); err != nil {
		return nil, err
	}
	return &writer{ctx: ctx, memory: m, name: name}, nil
}

type writer struct {
	ctx    context.Context
	memory *Memory
	name   string
	data   []byte
	err    error // the first failure, or fs.ErrClosed
}

func (w *writer) step(op Op) error {
	if w.err == nil {
		w.err = w.memory.step(w.ctx, op, w.name)
	}
	return w.err
}

func (w *writer) Write(p []byte) (int, error) {
	if err := w.step(Write); err != nil {
		return 0, err
	}
	w.data = append(w.data, p...)
	return len(p), nil
}

func (w *writer) Commit() error {
	defer w.Abort()
	if err := w.step(Commit); err != nil {
		return err
	}
	if !w.memory.store(w.name, w.data, false) {
		return fmt.Errorf("%s: %w", w.name, objstore.ErrExists)
	}
	return w.step(Committed)
}

func (w *writer) Abort() error {
	w.data, w.err = nil, fs.ErrClosed
	return nil
}

// Open implements objstore.Store.
func (m *Memory) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := errors.Join(objstore.CheckName(name), m.step(ctx, Open, name)); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	o, found := m.objects[name]
	if !found {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return io.NopCloser(bytes.NewReader(o.data)), nil
}

// List implements objstore.Store.
func (m *Memory) List(ctx context.Context, prefix, after string) iter.Seq2[objstore.Info, error] {
	return func(yield func(objstore.Info, error) bool) {
		if err := m.step(ctx, List, prefix); err != nil {
			yield(objstore.Info{}, err)
			return
		}
		all := m.snapshot()
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if !strings.HasPrefix(name, prefix) || name <= after {
				continue
			}
			err := m.step(ctx, List, name)
			if !yield(objstore.Info{Name: name, Size: int64(len(all[name].data)), Modified: all[name].modified}, err) || err != nil {
				return
			}
		}
	}
}

// Delete implements objstore.Store.
func (m *Memory) Delete(ctx context.Context, name string) error {
	if err := errors.Join(objstore.CheckName(name), m.step(ctx, Delete, name)); err != nil {
		return err
	}
	m.mu.Lock()
	delete(m.objects, name)
	m.mu.Unlock()
	return m.step(ctx, Deleted, name)
}

// Sweep implements objstore.Store. Unfinished uploads leave nothing in memory.
func (m *Memory) Sweep(ctx context.Context, prefix string, _ time.Time) error {
	return m.step(ctx, Sweep, prefix)
}
