package engine

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"braid/mvcc"
)

var sustainedKeys = flag.Int("sustained.keys", 20_000, "keys of BenchmarkSustained; 1000000 exceeds the caches")

var sustainedCompact = flag.Bool("sustained.compact", false, "compact the history in each round of BenchmarkSustained")

// sustained is a store with production settings whose keys are overwritten at random.
type sustained struct {
	*Engine
	b      *testing.B
	rev    mvcc.Revision
	random *rand.ChaCha8
	value  []byte
}

func sustainedKey(n int) []byte { return fmt.Appendf(nil, "%016d", n) }

// write puts one batch of keys, and a position as a replica does.
func (s *sustained) write(keys int, key func(i int) int) {
	batch := s.NewBatch()
	for i := range keys {
		s.rev++
		_, _ = s.random.Read(s.value) // cannot fail
		if err := batch.Put(&mvcc.Version{Key: sustainedKey(key(i)), Mod: s.rev, Create: s.rev, Version: 1, Value: s.value}); err != nil {
			s.b.Fatal(err)
		}
	}
	for _, err := range []error{batch.SetPosition(1, s.value[:64]), batch.Commit(), batch.Close()} {
		if err != nil {
			s.b.Fatal(err)
		}
	}
}

// settle waits until no flush or LSM compaction runs.
func (s *sustained) settle() {
	for {
		if m := s.db.Metrics(); m.Flush.NumInProgress+m.Compact.NumInProgress == 0 {
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// cpuOf includes the background work that work causes.
func (s *sustained) cpuOf(work func()) time.Duration {
	used := func() time.Duration {
		var r syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
			s.b.Fatal(err)
		}
		return time.Duration(r.Utime.Nano() + r.Stime.Nano())
	}
	before := used()
	work()
	s.settle()
	return used() - before
}

// compact removes the history through a revision and reclaims its space, as a node does.
func (s *sustained) compact(from, to mvcc.Revision) {
	if _, err := collect(s.b.Context(), s.Engine, mvcc.Span{}, from, to); err != nil {
		s.b.Fatal(err)
	}
	if err := s.Reclaimer.Reclaim(s.b.Context()); err != nil {
		s.b.Fatal(err)
	}
}

// list reads pages of 500 keys.
func (s *sustained) list(first, pages int) {
	span := mvcc.Span{Start: sustainedKey(first)}
	for range pages {
		n := 0
		if err := s.Scan(span, s.rev, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
			if n++; n > 500 {
				span.Start = bytes.Clone(v.Key)
			}
			return n <= 500
		}); err != nil || n != 501 {
			s.b.Fatalf("read %d keys: %v", n, err)
		}
	}
}

// BenchmarkSustained loads 1 KiB values and overwrites them 1.5 times on average, with gets and lists in between.
// Unlike the other benchmarks it includes flushes and LSM compactions.
func BenchmarkSustained(b *testing.B) {
	const rounds, batch, listKeys = 15, 100, 10_000
	keys := *sustainedKeys / batch * batch
	if keys <= listKeys {
		b.Fatalf("-sustained.keys must exceed %d", listKeys)
	}
	puts, gets, lists := keys/10/batch*batch, keys/100, max(keys/100_000, 1)
	valuesApart.MinimumSize = 256 // tests change it
	for b.Loop() {
		e, err := Open(Options{Dir: b.TempDir()})
		if err != nil {
			b.Fatal(err)
		}
		s := &sustained{Engine: e, b: b, random: rand.NewChaCha8([32]byte{}), value: make([]byte, 1024)}
		rng := rand.New(s.random)
		load := s.cpuOf(func() {
			for _, n := range rng.Perm(keys / batch) {
				s.write(batch, func(i int) int { return n*batch + i })
			}
		})
		var put, get, list time.Duration
		before := e.Metrics()
		var compacted mvcc.Revision
		var diskBytes int64
		for range rounds {
			began := s.rev
			put += s.cpuOf(func() {
				for range puts / batch {
					s.write(batch, func(int) int { return rng.IntN(keys) })
				}
				if *sustainedCompact { // an API server keeps the history of one cycle
					s.compact(compacted, began)
					compacted = began
				}
			})
			diskBytes += e.DiskBytes()
			get += s.cpuOf(func() {
				for range gets {
					if _, ok, err := e.Get(sustainedKey(rng.IntN(keys)), s.rev); err != nil || !ok {
						b.Fatalf("found %t: %v", ok, err)
					}
				}
			})
			list += s.cpuOf(func() {
				for range lists {
					s.list(rng.IntN(keys-listKeys), listKeys/500)
				}
			})
		}
		after := e.Metrics()
		written := after.FlushedBytes + after.CompactedBytes - before.FlushedBytes - before.CompactedBytes
		b.ReportMetric(float64(written)/float64(rounds*puts*1040), "written-B/B")
		b.ReportMetric(float64(diskBytes)/float64(rounds*keys*1040), "disk-B/live-B")
		b.ReportMetric(float64(load.Microseconds())/float64(keys), "cpu-µs/load")
		b.ReportMetric(float64(put.Microseconds())/float64(rounds*puts), "cpu-µs/put")
		b.ReportMetric(float64(get.Microseconds())/float64(rounds*gets), "cpu-µs/get")
		b.ReportMetric(float64(list.Microseconds())/float64(rounds*lists*1000), "cpu-ms/list")
		if err := e.Close(); err != nil {
			b.Fatal(err)
		}
	}
}
