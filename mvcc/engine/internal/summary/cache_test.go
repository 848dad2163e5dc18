package summary

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"braid/mvcc"
)

type record struct {
	at  mvcc.EventID
	key []byte
}

// index is a revision index with a cache.
type index struct {
	*Cache
	records    []record // in order
	walked     int
	duringWalk func()
}

func newIndex(bytesMax int) *index {
	x := &index{duringWalk: func() {}}
	x.Cache = NewCache(func(run Run, fn func(mvcc.EventID, []byte) error) error {
		records := slices.Clone(x.records[x.search(run.From):x.search(run.To)])
		x.duringWalk()
		for _, r := range records {
			x.walked++
			if err := fn(r.at, r.key); err != nil {
				return err
			}
		}
		return nil
	}, bytesMax)
	return x
}

func (x *index) search(at mvcc.EventID) int {
	i, _ := slices.BinarySearchFunc(x.records, at, func(r record, at mvcc.EventID) int { return r.at.Compare(at) })
	return i
}

// add appends a record to a revision.
func (x *index) add(rev mvcc.Revision, key []byte) {
	end := x.search(mvcc.EventID{Rev: rev + 1})
	sub := int64(end - x.search(mvcc.EventID{Rev: rev}))
	x.records = slices.Insert(x.records, end, record{mvcc.EventID{Rev: rev, Sub: sub}, key})
	x.Forget(rev, rev)
}

func key(i int) []byte { return fmt.Appendf(nil, "%05d", i) }

// Records arrive in any order, also during a walk, in caches of all sizes.
func TestRunsCoverEveryRecord(t *testing.T) {
	const keys = 200
	for seed := range uint64(12) {
		rng := rand.New(rand.NewPCG(seed, 0))
		revisions := 10 << (seed % 5 * 2)
		x := newIndex(1024 << (seed % 6 * 2))
		add := func() { x.add(mvcc.Revision(rng.IntN(revisions)), key(rng.IntN(keys))) }
		for range 1000 {
			add()
		}
		x.duringWalk = func() {
			for rng.IntN(8) == 0 && len(x.records) < 3000 {
				add()
			}
		}
		for range 60 {
			add()
			before, first := slices.Clone(x.records), rng.IntN(keys)
			span := mvcc.Span{Start: key(first), End: key(first + 1 + rng.IntN(5))}
			if first > keys-10 {
				span.End = nil
			}
			limit := mvcc.EventID{Rev: mvcc.Revision(revisions - rng.IntN(revisions/2))}
			for from := before[rng.IntN(len(before))].at; from.Before(limit); {
				run, _, err := x.Next(span, from, limit)
				if err != nil || !from.Before(run.To) || x.bytes > x.bytesMax {
					t.Fatalf("seed %d: run %v from %v, %d bytes, error %v", seed, run, from, x.bytes, err)
				}
				for ; len(before) > 0 && before[0].at.Before(run.From); before = before[1:] {
					if r := before[0]; !r.at.Before(from) && span.Contains(r.key) {
						t.Fatalf("seed %d: a read of %v skips %s at %v", seed, span, r.key, r.at)
					}
				}
				from = run.To
			}
		}
	}
}

// One revision has more keys than a summary holds, and a lagging region then commits an older one.
func TestLateCommitCostsItsRevision(t *testing.T) {
	const large = recordsMax + 1000
	x := newIndex(64 << 20)
	for i := range 1000 {
		x.add(mvcc.Revision(2*i), key(0))
	}
	for i := range large {
		x.add(2000, key(i))
	}
	read := func(span mvcc.Span) (records int) {
		for from, limit := (mvcc.EventID{}), (mvcc.EventID{Rev: 2001}); from.Before(limit); {
			run, _, err := x.Next(span, from, limit)
			if err != nil {
				t.Fatal(err)
			}
			records += x.search(run.To) - x.search(run.From)
			from = run.To
		}
		return records
	}
	last := mvcc.Key(key(large - 1))
	if got := read(last); got == 0 || got > partRecords {
		t.Errorf("a reader of one event walks %d records", got)
	}
	x.walked = 0
	x.add(1001, key(large-1))
	if got := read(last); got < 2 || got > 2*partRecords || x.walked != 1 {
		t.Errorf("a reader of two events walks %d records, and the cache %d", got, x.walked)
	}
}

// A lagging replica commits into the newest summary many times.
func TestRemainsShareTheirMemory(t *testing.T) {
	const records, holes = 20_000, 100
	x := newIndex(1 << 20)
	for i := range records {
		x.add(mvcc.Revision(i), key(i))
	}
	limit := mvcc.EventID{Rev: records}
	for from := (mvcc.EventID{}); from.Before(limit); {
		run, _, err := x.Next(mvcc.Key([]byte("quiet")), from, limit)
		if err != nil {
			t.Fatal(err)
		}
		from = run.To
	}
	before := x.bytes
	for i := range mvcc.Revision(holes) {
		x.Forget(records-2-10*i, records-2-10*i)
	}
	if added := x.bytes - before; added != holes*summaryBytes || x.summaries[0].From.Rev != 0 {
		t.Errorf("%d holes added %d bytes, and the summaries begin at %v", holes, added, x.summaries[0].From)
	}
	if x.Forget(0, records); x.bytes != 0 {
		t.Errorf("%d bytes remain", x.bytes)
	}
}
