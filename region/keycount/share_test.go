package keycount

import (
	"bytes"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"braid/mvcc"
)

// StoredCount knows the buckets between r.boundaries that r.knows accepts.
func (r *replica) StoredCount(span mvcc.Span, rev mvcc.Revision) (n mvcc.KeyCount, end []byte, known bool) {
	next, aligned := slices.BinarySearchFunc(r.boundaries, span.Start, bytes.Compare)
	if aligned {
		next++
	}
	if next == len(r.boundaries) || !span.Covers(mvcc.Span{Start: span.Start, End: r.boundaries[next]}) {
		return n, span.End, false
	}
	bucket := mvcc.Span{Start: span.Start, End: r.boundaries[next]}
	if !aligned || !r.knows() {
		return n, bucket.End, false
	}
	err := r.Store.Scan(bucket, rev, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
		n = n.Plus(mvcc.KeyCount{Keys: 1, KeyBytes: int64(len(v.Key))})
		return true
	})
	return n, bucket.End, err == nil
}

func (r *replica) storeCounts(every, space int, knows func() bool) {
	r.boundaries, r.knows = nil, knows
	for i := 0; i <= space; i += every {
		r.boundaries = append(r.boundaries, key(i))
	}
}

func (r *replica) scanner(state mvcc.CountingReader, rev mvcc.Revision, done <-chan struct{}) Scanner {
	return Scanner{Index: r.index, State: state, Resolved: rev, Floor: func() mvcc.Revision { return r.floor }, Done: done}
}

func TestStoredCountsLeaveOnlyEdgesToScan(t *testing.T) {
	const size, bucket, space = 4, 100, 5000
	r := newReplica(t, NewCache(Options{Bytes: 1 << 20, ChunkKeys: size}))
	r.toggle(r.index, keys(0, space)...)
	r.storeCounts(bucket, space, func() bool { return true })
	span := mvcc.Span{Start: key(130), End: key(4870)}
	if n := r.check(span, r.rev); n != 70+70 {
		t.Errorf("the first count scanned %d keys", n)
	}
	r.check(span, r.rev) // small chunks may have been joined
	if n := r.check(span, r.rev); n > 2*size {
		t.Errorf("a later count scanned %d keys", n)
	}
	r.scanned.Store(0)
	got, err := r.scanner(r, r.rev, nil).Measure(span)
	if want := (mvcc.KeyCount{Keys: 4740, KeyBytes: 4740 * 5}); got != want || err != nil || r.scanned.Load() != 70+70 {
		t.Errorf("measured %+v, %v with a scan of %d keys, want %+v", got, err, r.scanned.Load(), want)
	}
}

// steppedState calls step before each key of a scan.
type steppedState struct {
	*replica
	step func()
}

func (s steppedState) Scan(span mvcc.Span, at mvcc.Revision, o mvcc.ScanOptions, fn func(*mvcc.Version) bool) error {
	return s.replica.Scan(span, at, o, func(v *mvcc.Version) bool {
		s.step()
		return fn(v)
	})
}

func TestConcurrentCountsShareOneScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, space = 16, 5000
		r := newReplica(t, NewCache(Options{Bytes: 1 << 20, ChunkKeys: 8}))
		r.toggle(r.index, keys(0, space)...)
		turn, finished := make(chan struct{}), make(chan struct{})
		var wg sync.WaitGroup
		for range clients {
			wg.Go(func() {
				if n, err := r.scanner(steppedState{r, func() { <-turn }}, r.rev, finished).Count(mvcc.Span{}); n != space || err != nil {
					t.Errorf("got %d, %v", n, err)
				}
			})
		}
		go func() { // the scans advance side by side
			for {
				synctest.Wait()
				select {
				case turn <- struct{}{}:
				case <-finished:
					return
				}
			}
		}()
		wg.Wait()
		close(finished)
		if n := r.scanned.Load(); n > space*5/4 {
			t.Errorf("%d counts of %d keys scanned %d", clients, space, n)
		}
	})
}

func TestAnAbandonedCountStopsAndKeepsItsProgress(t *testing.T) {
	const size, space, patience = 32, 20000, 9000
	for _, deleted := range []bool{false, true} {
		r := newReplica(t, NewCache(Options{Bytes: 1 << 20, ChunkKeys: size}))
		r.toggle(r.index, keys(0, space)...)
		if deleted {
			r.toggle(r.index, keys(0, space)...)
		}
		done := make(chan struct{})
		state := steppedState{r, func() {
			if r.scanned.Load() == patience {
				close(done)
			}
		}}
		if _, err := r.scanner(state, r.rev, done).Count(mvcc.Span{}); !errors.Is(err, ErrAbandoned) || r.scanned.Load() > patience+pollKeys {
			t.Errorf("got %v after %d keys", err, r.scanned.Load())
		}
		if n := r.check(mvcc.Span{}, r.rev); !deleted && n > space-patience+scanChunksMax*size {
			t.Errorf("the next count scanned %d keys", n)
		}
	}
}
