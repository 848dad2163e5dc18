package repository

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/objstore/objstoretest"
)

// mountPoint is a path at which another store appears before a chosen request. An upload goes to the store that is
// there when it is committed, as in S3.
type mountPoint struct {
	*objstoretest.Memory
	other *objstoretest.Memory

	mu        sync.Mutex
	countdown int // of requests until the other store appears
	swapped   bool
}

func (m *mountPoint) set(countdown int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.countdown, m.swapped = countdown, false
}

func (m *mountPoint) store(counts bool) objstore.Store {
	m.mu.Lock()
	defer m.mu.Unlock()
	if counts {
		m.countdown--
		m.swapped = m.swapped || m.countdown == 0
	}
	if m.swapped {
		return m.other
	}
	return m.Memory
}

type lateWriter struct {
	bytes.Buffer
	commit func([]byte) error
}

func (w *lateWriter) Commit() error { return w.commit(w.Bytes()) }
func (w *lateWriter) Abort() error  { return nil }

func (m *mountPoint) Create(ctx context.Context, name string) (objstore.Writer, error) {
	return &lateWriter{commit: func(data []byte) error { return objstore.Put(ctx, m.store(true), name, data) }}, nil
}

func (m *mountPoint) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return m.store(true).Open(ctx, name)
}

func (m *mountPoint) List(ctx context.Context, prefix, after string) iter.Seq2[objstore.Info, error] {
	return m.store(true).List(ctx, prefix, after)
}

// No check can protect the instant between itself and a deletion, so the store does not change there.
func (m *mountPoint) Delete(ctx context.Context, name string) error {
	return m.store(false).Delete(ctx, name)
}

func copyOf(s *objstoretest.Memory) *objstoretest.Memory {
	c := &objstoretest.Memory{}
	for name, data := range s.Objects() {
		c.Set(name, data)
	}
	return c
}

// work makes every kind of request: appends, merges, a full backup, an expiry and a sweep.
func (d *driver) work() error {
	for range 3 {
		d.add(2)
		if err := d.commit(); err != nil {
			return err
		}
	}
	if err := d.full(0); err != nil {
		return err
	}
	return d.w.Sweep(d.t.Context(), d.now)
}

func TestWriterLeavesOtherStoresAlone(t *testing.T) {
	for _, kind := range []string{"empty", "older copy", "younger repository", "older repository"} {
		t.Run(kind, func(t *testing.T) {
			own, other, want := &objstoretest.Memory{}, &objstoretest.Memory{}, "was replaced"
			first, second := newDriver(t, own), newDriver(t, other)
			must(t, errors.Join(first.claim(), first.full(0)))
			switch kind {
			case "empty":
				want = "has disappeared"
			case "older copy":
				other = copyOf(own)
			case "younger repository":
				must(t, errors.Join(second.claim(), second.full(0)))
			default:
				must(t, errors.Join(second.claim(), second.work(), second.work(), second.work()))
			}
			must(t, first.work())
			for swap := 1; ; swap++ {
				m := &mountPoint{Memory: copyOf(own), other: copyOf(other)}
				d := newDriver(t, m)
				d.now, d.o.Retention.Period = first.now, 4*time.Second
				d.o.deletionsMax = 1 // another deletion's check could change the store in that instant
				must(t, d.claim())
				before := m.other.Objects()
				m.set(swap)
				err := d.work()
				if m.store(false) != m.other {
					must(t, err)
					return
				}
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("request %d: got %v, want %q", swap, err, want)
				}
				if err := d.w.Sweep(t.Context(), d.now); err == nil {
					t.Errorf("request %d: the sweep succeeded", swap)
				}
				if !maps.EqualFunc(before, m.other.Objects(), bytes.Equal) {
					t.Fatalf("request %d: the other store was changed", swap)
				}
				if kind == "empty" { // the writer's own store gets the same requests in each case
					check(t, m.Memory, objstore.Keys{}, d.acked)
				}
			}
		})
	}
}

func TestWriterWaitsForItsRepository(t *testing.T) {
	for swap := 1; ; swap++ {
		m := &mountPoint{Memory: &objstoretest.Memory{}, other: &objstoretest.Memory{}}
		d, waits := newDriver(t, m), 0
		d.o.Report = func(err error) {
			if errors.Is(err, ErrDamaged) {
				t.Errorf("request %d: %v", swap, err)
			}
		}
		d.o.Retry = func(context.Context, error) error {
			if waits++; waits == 3 {
				m.set(0)
			}
			return nil
		}
		must(t, errors.Join(d.claim(), d.full(0)))
		m.set(swap)
		for range 9 {
			d.add(1)
			if err := d.commit(); err != nil {
				t.Fatalf("request %d: %v", swap, err)
			}
		}
		if waits == 0 && m.store(false) != m.other {
			return
		}
		m.set(0)
		must(t, d.commit())
		if left := m.other.Objects(); len(left) > 0 {
			t.Fatalf("request %d: %d objects are hidden below the mount", swap, len(left))
		}
		checkNoGarbage(t, d, m.Memory)
		check(t, m.Memory, objstore.Keys{}, d.acked)
	}
}

// A versioned bucket keeps a marker for each deleted checkpoint, and a listing passes them all.
func TestCommitsDoNotList(t *testing.T) {
	s := &objstoretest.Memory{}
	d := newDriver(t, s)
	must(t, errors.Join(d.claim(), d.full(0)))
	s.SetFault(func(op objstoretest.Op, name string) error {
		if op == objstoretest.List {
			return fmt.Errorf("listed %q", name)
		}
		return nil
	})
	for range 30 {
		d.add(1)
		must(t, d.commit())
	}
	s.SetFault(nil)
	checkNoGarbage(t, d, s)
}

// The successor may fail to delete any checkpoint, but must not free the next name while the paused writer's is there.
func TestPausedWriterStopsAlthoughDeletionsFail(t *testing.T) {
	for seed := range uint64(40) {
		s, rng := &objstoretest.Memory{}, rand.New(rand.NewPCG(seed, 0))
		first, second := newDriver(t, s), newDriver(t, s)
		must(t, errors.Join(first.claim(), first.full(1)))
		stuck := checkpointName(first.w.Catalog().Sequence+rng.Uint64N(3), copies[rng.IntN(2)])
		s.SetFault(func(op objstoretest.Op, name string) error {
			if op == objstoretest.Delete && name == stuck {
				return errFault
			}
			return nil
		})
		must(t, errors.Join(second.claim(), second.work()))
		first.add(1)
		if err := first.commit(); !errors.Is(err, ErrSuperseded) {
			t.Fatalf("seed %d: the first writer got %v", seed, err)
		}
		s.SetFault(nil)
		must(t, second.work())
		check(t, s, objstore.Keys{}, second.acked)
	}
}

func TestReaderStaysWithItsRepository(t *testing.T) {
	m := &mountPoint{Memory: &objstoretest.Memory{}, other: &objstoretest.Memory{}}
	d, other := newDriver(t, m), newDriver(t, m.other)
	must(t, errors.Join(d.claim(), d.work(), other.claim(), other.work(), other.work()))
	r, err := Open(t.Context(), m, objstore.Keys{})
	must(t, err)
	p, err := r.Resolve(t.Context(), Target{})
	must(t, err)
	m.set(1)
	for _, err = range r.Changes(t.Context(), p, true) {
	}
	if err == nil || !strings.Contains(err.Error(), "was replaced") {
		t.Errorf("got %v", err)
	}
}
