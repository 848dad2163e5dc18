package summary

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"braid/mvcc"
)

// Records arrive in any order, also during a walk, in caches of all sizes.
func TestRunsCoverEveryRecord(t *testing.T) {
	const revisions = 12 * BlockRevisions
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		key := func(i int) []byte { return fmt.Appendf(nil, "%03d", i) }
		type record struct {
			rev mvcc.Revision
			key []byte
		}
		var records []record
		var c *Cache
		add := func(rev mvcc.Revision) {
			records = append(records, record{rev, key(rng.IntN(50))})
			c.Forget(rev, rev)
		}
		c = NewCache(func(from, to mvcc.Revision, fn func(mvcc.Revision, []byte) error) error {
			block := slices.DeleteFunc(slices.Clone(records), func(r record) bool { return r.rev < from || r.rev >= to })
			slices.SortFunc(block, func(a, b record) int { return int(a.rev - b.rev) })
			if rng.IntN(4) == 0 {
				add(from + mvcc.Revision(rng.IntN(BlockRevisions)))
			}
			for _, r := range block {
				if err := fn(r.rev, r.key); err != nil {
					return err
				}
			}
			return nil
		}, 1024<<(seed%6))
		for range 300 {
			add(mvcc.Revision(rng.IntN(revisions)))
			before, first := records, rng.IntN(50)
			span := mvcc.Span{Start: key(first), End: key(first + 1 + rng.IntN(5))}
			if first > 40 {
				span.End = nil
			}
			for from := mvcc.Revision(rng.IntN(revisions)); from < revisions; {
				run, _, err := c.Next(span, from, revisions-BlockRevisions)
				if err != nil || run.To <= from || c.bytes > c.bytesMax {
					t.Fatalf("seed %d: run %v from %d, %d bytes, error %v", seed, run, from, c.bytes, err)
				}
				for _, r := range before {
					if from <= r.rev && r.rev < run.From && span.Contains(r.key) {
						t.Fatalf("seed %d: a read of %v skips %s at %d", seed, span, r.key, r.rev)
					}
				}
				from = run.To
			}
		}
	}
}
