package engine

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"runtime/pprof"
	"slices"
	"testing"
	"time"

	"braid/mvcc"
)

// largeStore is an engine with the default sizes and random keys of 1 KiB, in the shape that writes leave it in.
type largeStore struct {
	*Engine
	rng    *rand.Rand
	values *rand.ChaCha8
	rev    mvcc.Revision
	newest []mvcc.Version
}

// write puts keys and waits for the flushes and LSM compactions that this causes.
func (s *largeStore) write(b *testing.B, keys []int) {
	value := make([]byte, 1024)
	for chunk := range slices.Chunk(keys, 32) {
		batch := s.NewBatch()
		for _, k := range chunk {
			s.rev++
			v := &s.newest[k]
			v.Mod, v.Create, v.Version, v.Value = s.rev, cmp.Or(v.Create, s.rev), v.Version+1, value
			_, _ = s.values.Read(value) // never fails
			succeeds(b, batch.Put(v))
		}
		succeeds(b, errors.Join(batch.Commit(), batch.Close()))
	}
	s.settle(b)
}

func (s *largeStore) settle(b *testing.B) {
	succeeds(b, s.Flush())
	for idle := 0; idle < 3; idle++ {
		time.Sleep(10 * time.Millisecond)
		if s.db.Metrics().Compact.NumInProgress > 0 {
			idle = 0
		}
	}
}

func (s *largeStore) randomKeys(n int) []int {
	keys := make([]int, n)
	for i := range keys {
		keys[i] = s.rng.IntN(len(s.newest))
	}
	return keys
}

// BenchmarkLargeStore reports the CPU time of each kind of operation on a store that exceeds its block cache. Writes
// and MVCC GC include their background work. Run it with -benchtime 1x.
func BenchmarkLargeStore(b *testing.B) {
	const keys = 500_000
	defer func(size int) { valuesApart.MinimumSize = size }(valuesApart.MinimumSize)
	valuesApart.MinimumSize = 256 // tests change it
	e, err := Open(Options{Dir: b.TempDir()})
	succeeds(b, err)
	defer func() { succeeds(b, e.Close()) }()
	s := &largeStore{e, rand.New(rand.NewPCG(1, 1)), rand.NewChaCha8([32]byte{}), 1, make([]mvcc.Version, keys)}
	for i := range s.newest {
		s.newest[i].Key = benchKey(i)
	}
	measure := func(name string, run func() (operations int)) {
		began := cpuUsed(b)
		var n int
		pprof.Do(b.Context(), pprof.Labels("op", name), func(context.Context) { n = run() })
		b.ReportMetric(float64((cpuUsed(b)-began).Nanoseconds())/float64(n), "cpu-ns/"+name)
	}
	measure("create", func() int { s.write(b, s.rng.Perm(keys)); return keys })
	loaded := s.rev
	measure("overwrite", func() int { s.write(b, s.randomKeys(keys)); return keys })
	for _, read := range []struct {
		name string
		get  func([]byte, mvcc.Revision) (mvcc.Version, bool, error)
	}{{"head", e.Head}, {"get", e.Get}} {
		measure(read.name, func() int {
			for _, k := range s.randomKeys(keys / 5) {
				if v, _, err := read.get(s.newest[k].Key, s.rev); v.Mod != s.newest[k].Mod || err != nil {
					b.Fatal(&v, err)
				}
			}
			return keys / 5
		})
	}
	measure("listed", func() (n int) {
		succeeds(b, e.Scan(mvcc.Span{}, s.rev, mvcc.ScanOptions{}, func(*mvcc.Version) bool { n++; return true }))
		return n
	})
	var removed int
	measure("collected", func() int {
		st, err := collect(b.Context(), e, mvcc.Span{}, loaded, s.rev)
		succeeds(b, err)
		removed = int(st.Removed)
		return removed
	})
	measure("collected-later", func() int { s.settle(b); return removed })
}
