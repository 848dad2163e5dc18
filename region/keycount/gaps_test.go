package keycount

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"braid/mvcc"
)

// checkScan compares the first keys of a scan with the store's, and returns how many keys it visited.
func (r *replica) checkScan(span mvcc.Span, rev mvcc.Revision, limit int) int64 {
	r.t.Helper()
	return r.checkScanWith(mvcc.ScanOptions{}, span, rev, limit)
}

func (r *replica) checkScanWith(opts mvcc.ScanOptions, span mvcc.Span, rev mvcc.Revision, limit int) int64 {
	r.t.Helper()
	collect := func(into *[]string) func(*mvcc.Version) bool {
		return func(v *mvcc.Version) bool {
			*into = append(*into, string(v.Key))
			return len(*into) < limit
		}
	}
	var got, want []string
	before := r.scanned.Load()
	s := Scanner{Index: r.index, State: r, Resolved: r.rev, Floor: func() mvcc.Revision { return r.floor }}
	err := errors.Join(s.Scan(span, rev, opts, collect(&got)), r.Store.Scan(span, rev, opts, collect(&want)))
	if err != nil || rev >= r.floor && !slices.Equal(got, want) {
		r.t.Fatalf("%v at revision %d of %d: got %q, %v, want %q", span, rev, r.rev, got, err, want)
	}
	return r.scanned.Load() - before
}

// update writes a later version of a live key.
func (r *replica) update(key []byte) {
	v, _, err := r.Get(key, r.rev)
	r.rev++
	v.Mod, v.Version = r.rev, v.Version+1
	r.index.Apply(&v)
	b := r.NewBatch()
	if err := errors.Join(err, b.Put(&v), b.Commit(), b.Close()); err != nil {
		r.t.Fatal(err)
	}
}

func TestQueuesDoNotPayForFinishedJobs(t *testing.T) {
	if testing.Short() {
		t.Skip("long, and without concurrency")
	}
	const queues, jobs, chunkKeys = 5, 600, 16
	r := newReplica(t, NewCache(Options{Bytes: 1 << 20, ChunkKeys: chunkKeys}))
	for job := range jobs {
		for q := range queues {
			span := mvcc.Span{Start: key(q * jobs), End: key((q + 1) * jobs)}
			r.toggle(r.index, key(q*jobs+job))
			visited := max(r.checkScan(span, r.rev, 1), r.checkScan(span, mvcc.Latest, jobs), r.checkScan(span, max(r.rev-5, 1), 1), r.check(span, r.rev))
			if visited > chunkKeys {
				t.Fatalf("after %d jobs, a read visited %d keys", job, visited)
			}
			r.toggle(r.index, key(q*jobs+job))
		}
	}
}

func TestStacksDoNotPayForFinishedJobs(t *testing.T) {
	const jobs, chunkKeys = 400, 16
	r := newReplica(t, NewCache(Options{Bytes: 1 << 20, ChunkKeys: chunkKeys}))
	r.toggle(r.index, keys(0, jobs)...)
	for job := jobs - 1; job >= 0; job-- {
		if visited := r.checkScanWith(mvcc.ScanOptions{Backward: true}, mvcc.Span{}, r.rev, 1); visited > 2*chunkKeys {
			t.Fatalf("with %d jobs left, a read visited %d keys", job, visited)
		}
		r.toggle(r.index, key(job))
	}
}

// Few keys are alive, and any operation may also happen in the middle of a scan.
func TestGapsInRandomHistories(t *testing.T) {
	const space = 60
	name := func(i int) []byte {
		if i%20 == 0 {
			return append(key(i), strings.Repeat("x", gapKeyBytesMax)...)
		}
		return key(i)
	}
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 2))
			r := newReplica(t, NewCache(Options{ChunkKeys: 1 << rng.IntN(4)}))
			var live []int
			toggle := func(x *Index, i int) {
				r.toggle(x, name(i))
				if at := slices.Index(live, i); at >= 0 {
					live = slices.Delete(live, at, at+1)
				} else {
					live = append(live, i)
				}
			}
			step := func() {
				i := rng.IntN(space)
				switch n := rng.IntN(300); {
				case n < 120 && len(live) > 3:
					toggle(r.index, live[rng.IntN(len(live))])
				case n < 120:
					toggle(r.index, i)
				case n < 140 && len(live) > 0:
					r.update(name(live[0]))
				case n == 140:
					r.compact(r.rev - mvcc.Revision(rng.IntN(40)))
				case n == 141:
					r.index.Invalidate(mvcc.Key(name(i)), r.rev+1)
					toggle(nil, i)
				case n == 142:
					toggle(nil, i)
					r.index.Reset(mvcc.Span{}, r.rev)
				case n == 143: // more creations than the index remembers
					r.toggle(r.index, keys(space, space+creationsMax)...)
				default:
					r.checkScanWith(mvcc.ScanOptions{Backward: n%2 == 0}, mvcc.Span{Start: key(i / 2), End: key(space - rng.IntN(20))}, max(1, r.rev-mvcc.Revision(rng.IntN(1<<rng.IntN(6)))), 1+rng.IntN(5))
				}
			}
			nested := false
			r.meanwhile = func() {
				if !nested && rng.IntN(4) == 0 {
					nested = true
					step()
					nested = false
				}
			}
			for range 600 {
				step()
			}
		})
	}
}

// MVCC GC takes one key at a time, so it can have removed a live key's old version but not yet the tombstones around it.
func TestScanBelowTheGCThresholdLeavesNoGap(t *testing.T) {
	r := newReplica(t, NewCache(Options{}))
	r.toggle(r.index, keys(0, 3)...)
	r.toggle(r.index, key(0), key(2))
	r.update(key(1))
	r.update(key(1))
	r.floor = r.rev
	r.GC(mvcc.Key(key(1)), 0, r.floor)
	r.checkScan(mvcc.Span{}, r.rev-1, 1)
	r.checkScan(mvcc.Span{}, r.rev, 1)
}

func TestGapsAreBounded(t *testing.T) {
	r := newReplica(t, NewCache(Options{}))
	r.toggle(r.index, keys(0, 4*gapsMax)...)
	for i := 0; i < 4*gapsMax; i += 2 {
		r.toggle(r.index, key(i))
	}
	r.checkScan(mvcc.Span{}, r.rev, 4*gapsMax)
	if n := len(r.index.gaps.gaps); n != gapsMax {
		t.Errorf("%d gaps, want %d", n, gapsMax)
	}
}

// A few revisions delete thousands of keys each, so none of the deletions gets old.
func TestLargeRecentDeletionsAreSkipped(t *testing.T) {
	const rounds, keys, chunkKeys = 20, 200, 16
	r := newReplica(t, NewCache(Options{Bytes: 1 << 20, ChunkKeys: chunkKeys}))
	span := mvcc.Span{Start: key(0), End: key(rounds * keys)}
	for round := range rounds {
		var batch [][]byte
		for i := range keys {
			batch = append(batch, key(round*keys+i))
		}
		r.toggle(r.index, batch...)
		r.toggle(r.index, batch...)
		r.checkScan(span, r.rev, 1)
		if visited := r.checkScan(span, r.rev, 1); visited > chunkKeys {
			t.Fatalf("after round %d, a second read visited %d keys", round, visited)
		}
		if visited := r.checkScan(span, r.rev-1, 1); visited > (chunkKeys/2+2)*keys {
			t.Fatalf("after round %d, a read of the previous revision visited %d keys", round, visited)
		}
	}
}
