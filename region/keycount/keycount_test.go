package keycount

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"braid/mvcc"
	"braid/mvcc/mvccmem"
)

// replica writes a store and reports to an index as a region's replica does.
type replica struct {
	*mvccmem.Store
	t          *testing.T
	index      *Index
	rev, floor mvcc.Revision
	scanned    atomic.Int64
	meanwhile  func()   // runs before and after each scan
	failure    error    // of scans
	boundaries [][]byte // of the stored counts
	knows      func() bool
	done       chan struct{} // of counts
}

func newReplica(t *testing.T, c *Cache) *replica {
	r := &replica{Store: mvccmem.New(), t: t, index: c.NewIndex(), rev: 1, meanwhile: func() {}}
	r.index.Reset(mvcc.Span{}, r.rev)
	return r
}

func (r *replica) Scan(span mvcc.Span, at mvcc.Revision, o mvcc.ScanOptions, fn func(*mvcc.Version) bool) error {
	r.meanwhile()
	defer r.meanwhile()
	return errors.Join(r.failure, r.Store.Scan(span, at, o, func(v *mvcc.Version) bool {
		r.scanned.Add(1)
		return fn(v) && r.failure == nil
	}))
}

func key(i int) []byte { return fmt.Appendf(nil, "%05d", i) }

func keys(from, to int) (list [][]byte) {
	for i := from; i < to; i++ {
		list = append(list, key(i))
	}
	return list
}

// toggle deletes the keys that exist and creates the others in one revision, and reports that to x.
func (r *replica) toggle(x *Index, keys ...[]byte) {
	r.rev++
	b := r.NewBatch()
	defer b.Close()
	for i, k := range keys {
		v := mvcc.Version{Key: k, Mod: r.rev, Sub: int64(i)}
		old, _, err := r.Get(k, r.rev)
		if old.Tombstone() {
			v.Create, v.Version = r.rev, 1
		}
		if err = errors.Join(err, b.Put(&v)); err != nil {
			r.t.Fatal(err)
		}
		x.Apply(&v)
	}
	if err := b.Commit(); err != nil {
		r.t.Fatal(err)
	}
}

func (r *replica) compact(rev mvcc.Revision) {
	if rev > r.floor {
		r.GC(mvcc.Span{}, r.floor, rev)
		r.floor = rev
	}
}

// check compares a count with the store's, and returns how many keys it scanned.
func (r *replica) check(span mvcc.Span, rev mvcc.Revision) int64 {
	r.t.Helper()
	before := r.scanned.Load()
	got, err := r.scanner(r, rev, r.done).Count(span)
	want, werr := r.Count(span, rev)
	if err = errors.Join(err, werr); err != nil || got != want && rev >= r.floor {
		r.t.Errorf("%v at revision %d of %d: got %d, %v, want %d", span, rev, r.rev, got, err, want)
	}
	return r.scanned.Load() - before
}

func checkMemory(t *testing.T, c *Cache, replicas ...*replica) {
	t.Helper()
	var used int64
	for _, r := range replicas {
		for i, chunk := range r.index.chunks {
			if i > 0 {
				used += chunk.bytes()
			}
		}
	}
	if used != c.bytes || used > c.opts.Bytes {
		t.Fatalf("chunks take %d bytes, %d are charged, %d are allowed", used, c.bytes, c.opts.Bytes)
	}
}

// Any operation may also happen in the middle of a count.
func TestRandomHistories(t *testing.T) {
	const space = 80
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 1))
		c := NewCache(Options{Bytes: rng.Int64N(60 * ChunkBytes), ChunkKeys: 1 << rng.IntN(5)})
		r := newReplica(t, c)
		span := func() (s mvcc.Span) {
			if rng.IntN(2) == 0 {
				s.Start = key(rng.IntN(space))
			}
			if rng.IntN(2) == 0 {
				s.End = key(rng.IntN(space))
			}
			return s
		}
		if seed%2 == 0 {
			r.storeCounts(1+rng.IntN(20), space, func() bool { return rng.IntN(3) > 0 })
		}
		step := func() {
			from := rng.IntN(space)
			switch n := rng.IntN(200); {
			case n < 120:
				r.toggle(r.index, keys(from, from+1+rng.IntN(3))...)
			case n < 124:
				r.compact(r.rev - mvcc.Revision(rng.IntN(40)))
			case n < 127: // a large delete, with reads while it runs
				r.index.Invalidate(mvcc.Span{Start: key(from), End: key(from + 20)}, r.rev+1)
				r.toggle(nil, keys(from, from+20)...)
				r.check(span(), r.rev-1)
			case n == 127: // a snapshot or a split
				r.toggle(nil, keys(from, from+20)...)
				r.index.Reset(span(), r.rev)
			default:
				r.check(span(), max(1, r.rev-mvcc.Revision(rng.IntN(1<<rng.IntN(8)))))
			}
		}
		nested := false
		r.meanwhile = func() {
			if !nested && rng.IntN(8) == 0 {
				nested = true
				step()
				step()
				nested = false
			}
		}
		for range 500 {
			if step(); t.Failed() {
				t.Fatalf("seed %d", seed)
			}
			checkMemory(t, c, r)
		}
	}
}

func TestScansOnlyEdges(t *testing.T) {
	const size, space = 4, 5000 // more chunks than one sum or scan takes
	r := newReplica(t, NewCache(Options{Bytes: 1 << 20, ChunkKeys: size}))
	r.toggle(r.index, keys(0, space)...)
	old := r.rev
	r.toggle(r.index, keys(100, 200)...)
	if n := r.check(mvcc.Span{Start: key(300), End: key(400)}, old); n != 100 {
		t.Errorf("the first count of 100 keys scanned %d", n)
	}
	pages := func(name string, rev func() mvcc.Revision) {
		for from := 1; from < space; from += 333 {
			r.toggle(r.index, key(from+50), key(space-from))
			if n := r.check(mvcc.Span{Start: key(from), End: key(space - 2)}, rev()); n > 4*size {
				t.Errorf("%s: the count from key %d scanned %d keys", name, from, n)
			}
		}
	}
	r.check(mvcc.Span{}, old)
	pages("before the chunks' history", func() mvcc.Revision { return old })
	r.check(mvcc.Span{}, r.rev)
	recent := r.rev + 1
	pages("recent", func() mvcc.Revision { return recent })
	pages("compacted", func() mvcc.Revision { r.compact(r.rev); return r.rev })
}

func TestBudget(t *testing.T) {
	c := NewCache(Options{Bytes: 100 * ChunkBytes, ChunkKeys: 2})
	replicas := []*replica{newReplica(t, c), newReplica(t, c), newReplica(t, c)}
	for _, r := range replicas {
		r.toggle(r.index, keys(0, 1000)...)
		r.check(mvcc.Span{}, r.rev)
		r.check(mvcc.Span{}, r.rev)
		checkMemory(t, c, replicas...)
	}
	for i, r := range replicas {
		if n := r.check(mvcc.Span{Start: key(7)}, r.rev); n > 128 {
			t.Errorf("replica %d scanned %d keys", i, n)
		}
		r.index.Close()
		r.check(mvcc.Span{}, r.rev)
	}
	if c.bytes != 0 || len(c.divided) != 0 {
		t.Errorf("%d bytes of %d closed indexes remain", c.bytes, len(c.divided))
	}
}

func TestQueueLeavesFewChunks(t *testing.T) {
	r := newReplica(t, NewCache(Options{Bytes: 1 << 20, ChunkKeys: 4}))
	for from := 0; from < 2000; from += 40 {
		r.toggle(r.index, keys(max(from-40, 0), from+40)...)
		r.check(mvcc.Span{Start: key(from)}, r.rev)
	}
	if n := len(r.index.chunks); n > 40 {
		t.Errorf("%d chunks for 40 keys", n)
	}
}

func TestLongKeys(t *testing.T) {
	r := newReplica(t, NewCache(Options{Bytes: 1 << 20, ChunkKeys: 1}))
	var all [][]byte
	for i := range 30 {
		all = append(all, fmt.Appendf(nil, "%d%s", i/6, strings.Repeat("x", startBytesMax-2+i%6)))
	}
	r.toggle(r.index, all...)
	for _, k := range all {
		r.check(mvcc.Span{Start: k}, r.rev)
		r.check(mvcc.Span{End: k}, r.rev)
	}
	if n := len(r.index.chunks); n != 10 {
		t.Errorf("%d chunks for 10 distinct prefixes", n)
	}
}

func TestFailedScanIsNotKept(t *testing.T) {
	r := newReplica(t, NewCache(Options{Bytes: 1 << 20}))
	r.toggle(r.index, keys(0, 10)...)
	r.failure = mvcc.ErrCorrupt
	if _, err := r.index.Count(r, func() mvcc.Revision { return 0 }, mvcc.Span{}, r.rev); !errors.Is(err, r.failure) {
		t.Errorf("got %v, want %v", err, r.failure)
	}
	r.failure = nil
	r.check(mvcc.Span{}, r.rev)
}

func TestConcurrentCounts(t *testing.T) {
	c := NewCache(Options{Bytes: 20 * ChunkBytes, ChunkKeys: 2})
	var wg sync.WaitGroup
	for range 2 {
		r := newReplica(t, c)
		r.done = make(chan struct{})
		for i := range 300 {
			r.toggle(r.index, key(i*37%200))
			rev := r.rev
			wg.Go(func() { r.check(mvcc.Span{Start: key(i % 50)}, rev) })
		}
	}
	wg.Wait()
}
