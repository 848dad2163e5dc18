package engine

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"braid/mvcc"
)

// pagedRevisions reads the revisions of a span's events as watches do.
func (s *agedStore) pagedRevisions(from, to mvcc.Revision, span mvcc.Span, recordsMax int) (revs []mvcc.Revision) {
	for at, end := (mvcc.EventID{Rev: from}), (mvcc.EventID{Rev: to + 1}); at.Before(end); {
		next, err := s.EventsBetween(s.t.Context(), at, end, span, nil, recordsMax, func(v *mvcc.Version) error {
			revs = append(revs, v.Mod)
			return nil
		})
		if err != nil || !at.Before(next) {
			s.t.Fatalf("a page from %v ends at %v: %v", at, next, err)
		}
		at = next
	}
	return revs
}

func TestQuietSpansShareOneWalk(t *testing.T) {
	const busy, clients = 20_000, 50
	s := newAgedStore(t)
	s.write(func(b mvcc.Batch) {
		for i := range busy {
			s.put(b, fmt.Sprint(i%clients, "/busy/", i), 0)
		}
	})
	visited := 0
	s.src = countingSource{s.src, &visited}
	for i := range clients {
		s.write(func(b mvcc.Batch) { s.put(b, fmt.Sprint(i, "/quiet/key"), 0) })
		span := mvcc.Span{Start: fmt.Append(nil, i, "/quiet/"), End: fmt.Append(nil, i, "/quiet0")}
		if got := s.pagedRevisions(mvcc.Revision(100*(clients-i)), s.rev, span, math.MaxInt); !slices.Equal(got, []mvcc.Revision{s.rev}) {
			t.Fatalf("%v has events at %v, want %d", span, got, s.rev)
		}
	}
	if visited > 2*busy {
		t.Errorf("%d clients visited %d records of an index of %d", clients, visited, busy)
	}
}

// The cost of a read depends on its own events, however the others are divided into revisions.
func TestLargeRevisionsShareOneWalk(t *testing.T) {
	const busy, clients, eventsEach = 12_000, 50, 4
	for _, perRevision := range []int{125, busy} {
		s := newAgedStore(t)
		s.write(func(b mvcc.Batch) {
			for i := range busy {
				key := fmt.Sprint("busy/", i)
				if n := i / (busy / clients / eventsEach); i%(busy/clients/eventsEach) == 0 {
					key = fmt.Sprint(n%clients, "/", n)
				}
				s.rev = mvcc.Revision(1 + i/perRevision)
				succeed(t, b.Put(&mvcc.Version{Key: []byte(key), Mod: s.rev, Sub: int64(i % perRevision), Create: s.rev, Version: 1}))
			}
		})
		visited := 0
		s.src = countingSource{s.src, &visited}
		for i := range clients {
			span := mvcc.Span{Start: fmt.Append(nil, i, "/"), End: fmt.Append(nil, i, "0")}
			if got := s.pagedRevisions(1, s.rev, span, math.MaxInt); len(got) != eventsEach {
				t.Fatalf("%v has events at %v, want %d of them", span, got, eventsEach)
			}
		}
		if visited > 2*busy {
			t.Errorf("with %d events per revision, %d clients visited %d records of an index of %d", perRevision, clients, visited, busy)
		}
	}
}

// Old revisions arrive by batches and snapshots after their neighbours were summarized (W8).
func TestSummariesLoseNoEvent(t *testing.T) {
	const revisions, keys = 6000, 30
	key := func(i int) []byte { return fmt.Appendf(nil, "%02d", i) }
	seeds := uint64(2)
	if testing.Short() {
		seeds = 1
	}
	for seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 0))
		s, donor := newAgedStore(t), newAgedStore(t)
		model := make([][]byte, revisions+1)
		for batch := range slices.Chunk(rng.Perm(revisions)[:1200], 12) {
			k := key(rng.IntN(keys))
			fill := func(b mvcc.Batch) {
				for _, i := range batch {
					model[i+1] = k
					succeed(t, b.Put(&mvcc.Version{Key: k, Mod: mvcc.Revision(i + 1), Create: 1, Version: 1}))
				}
			}
			donor.write(fill)
			if rng.IntN(20) == 0 {
				s.installFrom(donor)
			} else {
				s.write(fill)
			}
			for _, span := range []mvcc.Span{mvcc.Key(k), {Start: k}, {Start: key(rng.IntN(keys)), End: k}} {
				from, to := mvcc.Revision(rng.IntN(revisions/2)), revisions-mvcc.Revision(rng.IntN(revisions/2))
				var want []mvcc.Revision
				for rev := from; rev <= to; rev++ {
					if model[rev] != nil && span.Contains(model[rev]) {
						want = append(want, rev)
					}
				}
				if got := s.pagedRevisions(from, to, span, 1+rng.IntN(1000)); !slices.Equal(got, want) {
					t.Fatalf("seed %d: %v has events at %v, want %v", seed, span, got, want)
				}
			}
		}
	}
}

func (s *agedStore) installFrom(donor *agedStore) {
	snapshot, err := donor.Snapshot()
	succeed(s.t, err)
	in, err := s.NewImport(1, mvcc.Span{})
	succeed(s.t, err)
	succeed(s.t, snapshot.Export(s.t.Context(), mvcc.Span{}, in), in.Install([]byte("position")), in.Close(), snapshot.Close())
}
