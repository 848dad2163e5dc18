package engine

import (
	"fmt"
	"math"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// agedStore writes each version at the next revision.
type agedStore struct {
	*Engine
	t   *testing.T
	fs  *vfs.MemFS
	rev mvcc.Revision
}

func newAgedStore(t *testing.T) *agedStore {
	fs := vfs.NewCrashableMem()
	return &agedStore{Engine: openWithSpace(t, fs, nil), t: t, fs: fs, rev: 1}
}

func (s *agedStore) write(fill func(b mvcc.Batch)) {
	b := s.NewBatch()
	fill(b)
	succeed(s.t, b.Commit(), b.Close())
}

func (s *agedStore) put(b mvcc.Batch, key string, lease int64) {
	s.rev++
	succeed(s.t, b.Put(&mvcc.Version{Key: []byte(key), Mod: s.rev, Create: s.rev, Version: 1, Lease: lease, Value: []byte(key)}))
}

func (s *agedStore) putAndDelete(b mvcc.Batch, key string) {
	s.put(b, key, 0)
	s.rev++
	succeed(s.t, b.Put(&mvcc.Version{Key: []byte(key), Mod: s.rev}))
}

// countingSource counts the records that its iterators visit, deleted ones included.
type countingSource struct {
	source
	visited *int
}

func (s countingSource) newIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	counted := *o
	counted.SkipPoint = func([]byte) bool {
		*s.visited++
		return false
	}
	return s.source.newIter(&counted)
}

func (s *agedStore) visits(read func(r reader)) (n int) {
	read(reader{src: countingSource{s.src, &n}})
	return n
}

func leaseRecord(id int64) mvcc.RecordKey {
	return mvcc.RecordKey{Kind: mvcc.RecordRegistered, At: []byte("a"), ID: id}
}

func TestReadsStopPayingForDeletions(t *testing.T) {
	const dead, queues, others = 2000, 20, 30_000
	queue := func(i int) mvcc.Span {
		return mvcc.Span{Start: fmt.Appendf(nil, "%02d/q/", i), End: fmt.Appendf(nil, "%02d/q0", i)}
	}
	fillQueues := func(s *agedStore, b mvcc.Batch) {
		for i := range dead {
			s.putAndDelete(b, fmt.Sprintf("%s%d", queue(i%queues).Start, i))
		}
		for i := range queues {
			s.put(b, fmt.Sprintf("%slast", queue(i).Start), 0)
		}
	}
	shapes := map[string]struct {
		age  func(s *agedStore, b mvcc.Batch)
		read func(t *testing.T, r reader) (found int)
		want int
	}{
		"heads of queues": {fillQueues, func(t *testing.T, r reader) (found int) {
			for i := range queues {
				succeed(t, r.Scan(queue(i), mvcc.Latest, mvcc.ScanOptions{}, func(*mvcc.Version) bool {
					found++
					return false
				}))
			}
			return found
		}, queues},
		"counts": {fillQueues, func(t *testing.T, r reader) (found int) {
			for i := range queues {
				n, err := r.Count(queue(i), mvcc.Latest)
				succeed(t, err)
				found += int(n)
			}
			return found
		}, queues},
		"absent key": {func(s *agedStore, b mvcc.Batch) {
			for range dead {
				s.putAndDelete(b, "07/lock")
			}
		}, func(t *testing.T, r reader) int {
			_, found, err := r.Get([]byte("07/lock"), mvcc.Latest)
			succeed(t, err)
			if found {
				return 1
			}
			return 0
		}, 0},
		"leases": {func(s *agedStore, b mvcc.Batch) {
			for id := range int64(dead) {
				succeed(s.t, b.SetRecord(leaseRecord(id+1), []byte("x")), b.SetRecord(leaseRecord(id), nil))
			}
		}, func(t *testing.T, r reader) (found int) {
			succeed(t, r.Records(mvcc.RecordRegistered, mvcc.Span{}, func(mvcc.RecordKey, []byte) bool {
				found++
				return true
			}))
			return found
		}, 1},
		"keys of a lease": {func(s *agedStore, b mvcc.Batch) {
			for i := range dead {
				s.put(b, fmt.Sprint(i+1), 7)
				succeed(s.t, b.Detach(7, fmt.Append(nil, i)))
			}
		}, func(t *testing.T, r reader) (found int) {
			succeed(t, r.Attached([]int64{7}, mvcc.Span{}, func(int64, []byte) bool {
				found++
				return true
			}))
			return found
		}, 1},
	}
	for name, shape := range shapes {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/restart=%t", name, restart), func(t *testing.T) {
				s := newAgedStore(t)
				s.write(func(b mvcc.Batch) {
					shape.age(s, b)
					for i := range others {
						s.put(b, fmt.Sprintf("%02d/z/%0100d", i%queues, i), 0)
					}
				})
				_, err := collect(t.Context(), s.Engine, mvcc.Span{}, 0, s.rev-others+1)
				succeed(t, err)
				if restart {
					succeed(t, s.Flush())
					s.Engine = openWithSpace(t, s.fs.CrashClone(vfs.CrashCloneCfg{}), nil)
				}
				read := func(r reader) {
					if found := shape.read(t, r); found != shape.want {
						t.Fatalf("found %d, want %d", found, shape.want)
					}
				}
				for range 2000 {
					read(s.reader)
					succeed(t, s.Reclaimer.CompactSkipped(t.Context()))
				}
				if n := s.visits(read); n > 3*(shape.want+1) {
					t.Errorf("%d records are visited to find %d", n, shape.want)
				}
			})
		}
	}
}

func TestReadsOfOverwrittenKeysWasteNothing(t *testing.T) {
	s := newAgedStore(t)
	s.write(func(b mvcc.Batch) {
		for i := range 10_000 {
			s.put(b, fmt.Sprint(i%1000), 0)
		}
	})
	_, err := collect(t.Context(), s.Engine, mvcc.Span{}, 0, s.rev)
	succeed(t, err)
	if n, err := s.Count(mvcc.Span{}, mvcc.Latest); n != 1000 || err != nil || s.Metrics().WastedSteps != 0 {
		t.Errorf("counted %d keys with %d wasted steps: %v", n, s.Metrics().WastedSteps, err)
	}
}

func TestALeaseDoesNotPayForEndedOnes(t *testing.T) {
	s := newAgedStore(t)
	live := []int64{1, math.MaxInt64, math.MinInt64, lastID}
	s.write(func(b mvcc.Batch) {
		for _, id := range live {
			s.put(b, fmt.Sprint("k", id), id)
			succeed(t, b.SetRecord(leaseRecord(id), []byte("x")))
		}
		for id := int64(2); id < 1000; id++ {
			succeed(t, b.Detach(id, []byte("k")), b.SetRecord(leaseRecord(id), nil))
		}
	})
	for range 2 {
		for i, id := range append(live, 2) {
			keys, found := 0, false
			n := s.visits(func(r reader) {
				succeed(t, r.Lookup([]mvcc.RecordKey{leaseRecord(id)}, func(int, []byte) { found = true }))
				succeed(t, r.Attached([]int64{id}, mvcc.Span{}, func(int64, []byte) bool {
					keys++
					return true
				}))
			})
			if want := i < len(live); found != want || (keys == 1) != want || n > 2 {
				t.Errorf("lease %d: found %t, with %d keys, in %d visits", id, found, keys, n)
			}
		}
		succeed(t, s.Flush())
	}
}

func TestCollectingAKeyIsLinearInItsVersions(t *testing.T) {
	const versions = 2000
	s := newAgedStore(t)
	s.gc.removes = 10
	s.write(func(b mvcc.Batch) {
		for range versions {
			s.put(b, "counter", 0)
		}
	})
	c := &gcChunk{e: s.Engine, run: s.installs.beginGC(), scanned: []*mvcc.GCRange{{To: s.rev}}}
	defer s.installs.endGC(c.run)
	steps := 0
	walk := func(it, versions *pebble.Iterator, cursor []byte) ([]byte, error) {
		next, err := c.walkKeys(it, versions, cursor)
		steps += it.Stats().ForwardStepCount[pebble.InternalIterCall] + versions.Stats().ForwardStepCount[pebble.InternalIterCall]
		return next, err
	}
	var stats mvcc.GCStats
	succeed(t, c.pass(t.Context(), &stats, walk, []byte{}, func() error { return nil }))
	if stats.Removed != versions-1 || steps > 2*versions {
		t.Errorf("removed %d versions in %d steps", stats.Removed, steps)
	}
}
