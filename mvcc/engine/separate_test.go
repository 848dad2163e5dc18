package engine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

const separateKeys = 2000

// separateStore has the format of a current cluster.
type separateStore struct {
	*Engine
	t       *testing.T
	options Options
	space   shortSpace
}

func newSeparateStore(t *testing.T) *separateStore {
	s := &separateStore{t: t}
	s.options = Options{Dir: "db", FS: vfs.NewMem(), Space: &s.space}
	s.open()
	t.Cleanup(func() { succeeds(t, s.Close()) })
	return s
}

func (s *separateStore) open() {
	var err error
	s.Engine, err = Open(s.options)
	succeeds(s.t, err)
}

func (s *separateStore) restart() {
	succeeds(s.t, s.Close())
	s.open()
}

// put writes every step-th key of a group, and takes it to the last level. An eighth of each value is random.
func (s *separateStore) put(group uint64, step int, rev mvcc.Revision, valueBytes func(i int) int) {
	random := rand.NewChaCha8([32]byte{byte(group), byte(rev)})
	var versions []mvcc.Version
	for i := 0; i < separateKeys; i += step {
		value := make([]byte, valueBytes(i))
		_, _ = random.Read(value[:len(value)/8]) // never fails
		versions = append(versions, mvcc.Version{Key: fmt.Appendf([]byte{byte(group)}, "/pods/%06d", i), Value: value,
			Mod: rev, Sub: int64(group)*separateKeys + int64(i), Create: 2, Version: int64(rev) - 1})
	}
	commit(s.t, s.Engine, group, versions, []byte("position"))
	succeeds(s.t, s.db.Compact(s.t.Context(), []byte{0}, []byte{0xff}, false))
}

func (s *separateStore) copyFrom(founder *separateStore, group uint64) {
	stream, position := export(s.t, founder.Engine, group)
	i, err := s.NewImport(group, groupSpan(group))
	succeeds(s.t, err)
	i.data.max = 1 << 20
	_, err = i.Write(stream)
	succeed(s.t, err, i.Install(position), i.Close())
}

// settle returns how many tables were rewritten.
func (s *separateStore) settle() (steps int) {
	for ; steps < 100; steps++ {
		found, err := s.Reclaimer.Separate(s.t.Context())
		if succeeds(s.t, err); !found {
			return steps
		}
	}
	s.t.Fatal("the separation does not end")
	return steps
}

// keyScanBytes is the size of the blocks that a pass over all keys reads.
func (s *separateStore) keyScanBytes() uint64 {
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{spaceUser}})
	succeeds(s.t, err)
	for ok := it.First(); ok; ok = it.Next() {
	}
	n := it.Stats().InternalStats.BlockBytes
	succeeds(s.t, it.Close())
	return n
}

func (s *separateStore) checkReadsLike(founder *separateStore, settled bool) {
	s.t.Helper()
	got, want := s.keyScanBytes(), founder.keyScanBytes()
	if (got <= want*3/2) != settled {
		s.t.Errorf("the copy reads %d bytes and the founder %d; want them alike: %t", got, want, settled)
	}
}

func kibibytes(int) int { return 2 << 10 }

func TestSeparatedCopyReadsLikeAFounder(t *testing.T) {
	for name, valueBytes := range map[string]func(int) int{
		"large": kibibytes,
		"few large": func(i int) int {
			if i%20 == 0 {
				return 4 << 10
			}
			return 16
		},
	} {
		t.Run(name, func(t *testing.T) {
			founder, added := newSeparateStore(t), newSeparateStore(t)
			founder.put(1, 1, 2, valueBytes)
			if steps := founder.settle(); steps != 0 {
				t.Errorf("%d tables of a founder were rewritten", steps)
			}
			added.settle()
			added.copyFrom(founder, 1)
			added.checkReadsLike(founder, false)

			added.space.short.Store(true)
			if steps := added.settle(); steps != 0 || added.Reclaimer.UnseparatedBytes() == 0 {
				t.Errorf("on a tight disk, %d tables were rewritten, and %d bytes wait", steps, added.Reclaimer.UnseparatedBytes())
			}
			added.space.short.Store(false)
			added.settle()
			added.checkReadsLike(founder, true)
			if n := added.Reclaimer.UnseparatedBytes(); n != 0 {
				t.Errorf("%d bytes still wait", n)
			}
			got, _ := export(t, added.Engine, 1)
			if want, _ := export(t, founder.Engine, 1); !bytes.Equal(got, want) {
				t.Error("the copy differs from the founder")
			}
			added.restart()
			if steps := added.settle(); steps != 0 {
				t.Errorf("after a restart, %d tables were rewritten again", steps)
			}
		})
	}
}

// On a tight disk, an LSM compaction mixes an ingested table with blob references, as earlier releases always did.
func TestSeparationOfCompactedCopies(t *testing.T) {
	for _, mixed := range []bool{false, true} {
		founder, added := newSeparateStore(t), newSeparateStore(t)
		founder.put(1, 1, 2, kibibytes)
		added.copyFrom(founder, 1)
		added.space.short.Store(mixed)
		founder.put(1, 10, 3, kibibytes)
		added.put(1, 10, 3, kibibytes)
		added.space.short.Store(false)
		added.checkReadsLike(founder, !mixed)
		added.restart()
		if steps := added.settle(); (steps > 0) != mixed {
			t.Errorf("mixed %t: %d tables were rewritten", mixed, steps)
		}
		added.checkReadsLike(founder, true)
	}
}

func TestSeparationRewritesEachTableOnce(t *testing.T) {
	founder, added := newSeparateStore(t), newSeparateStore(t)
	added.pressure.growing.Store(false) // or the engine flushes its small memtables in the background
	founder.put(1, 1, 2, kibibytes)
	founder.put(2, 1, 2, func(int) int { return 200 })
	founder.put(3, 1, 2, kibibytes)
	// An open snapshot preserves sequence numbers, so a rewritten table of small values still looks ingested.
	added.put(9, separateKeys, 2, kibibytes)
	old := added.db.NewSnapshot()
	defer func() { succeeds(t, old.Close()) }()
	before := added.Metrics().CompactedBytes
	for _, group := range []uint64{1, 3, 2} {
		added.copyFrom(founder, group)
		flushes := added.Metrics().Flushes
		if steps := added.settle(); steps == 0 || added.Metrics().Flushes != flushes {
			t.Errorf("group %d took %d steps and %d flushes", group, steps, added.Metrics().Flushes-flushes)
		}
	}
	added.Reclaimer.separation.relist()
	if steps := added.settle(); steps != 0 {
		t.Errorf("%d tables were rewritten again", steps)
	}
	size, err := added.SpanBytes(mvcc.Span{})
	succeeds(t, err)
	if written := added.Metrics().CompactedBytes - before; written > int64(size)*5/4 {
		t.Errorf("LSM compactions wrote %d bytes for %d", written, size)
	}
}
