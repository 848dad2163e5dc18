package keycount

import (
	"bytes"
	"cmp"
	"slices"
	"sort"

	"braid/mvcc"
)

// These bound a replica's gaps to a few hundred KiB. Only a replica whose scans meet many deleted keys has any.
const (
	gapsMax        = 512
	creationsMax   = 256
	gapKeyBytesMax = 256
)

// gap is a span in which no key is alive at since, or at any later revision that has been reported.
type gap struct {
	mvcc.Span
	since mvcc.Revision
	// recent says that its deletions were recent when a scan found them.
	recent bool
}

type creation struct {
	key []byte
	rev mvcc.Revision
}

// gapSet has the gaps of one replica. Index.mu guards it.
type gapSet struct {
	gaps []gap // disjoint and in key order; their keys are never modified

	// A scan cannot see the keys that are created after its revision, so they are cut out of the gaps that it finds.
	// creations is a ring with all of those above forgotten. It is nil until a scan has found a gap.
	creations []creation
	oldest    int
	forgotten mvcc.Revision
}

// create reports that rev creates key.
func (s *gapSet) create(key []byte, rev mvcc.Revision) {
	switch {
	case s.creations == nil:
		s.forgotten = max(s.forgotten, rev)
	case len(key) > gapKeyBytesMax:
		s.invalidate(mvcc.Key(key), rev)
	default:
		c := &s.creations[s.oldest]
		s.oldest = (s.oldest + 1) % len(s.creations)
		s.forgotten = max(s.forgotten, c.rev)
		*c = creation{append(c.key[:0], key...), rev}
		s.exclude(key)
	}
}

// invalidate reports that rev may create any key of span.
func (s *gapSet) invalidate(span mvcc.Span, rev mvcc.Revision) {
	s.forgotten = max(s.forgotten, rev)
	from, to := s.overlapping(span)
	s.gaps = slices.Delete(s.gaps, from, to)
}

// search returns the position of the first gap that ends after key.
func (s *gapSet) search(key []byte) int {
	return sort.Search(len(s.gaps), func(i int) bool { return bytes.Compare(s.gaps[i].End, key) > 0 })
}

func (s *gapSet) overlapping(span mvcc.Span) (from, to int) {
	from = s.search(span.Start)
	to = from
	for to < len(s.gaps) && !s.gaps[to].Intersect(span).Empty() {
		to++
	}
	return from, to
}

func (s *gapSet) containing(key []byte) (gap, bool) {
	if i := s.search(key); i < len(s.gaps) && s.gaps[i].Contains(key) {
		return s.gaps[i], true
	}
	return gap{}, false
}

func (s *gapSet) exclude(key []byte) {
	if _, ok := s.containing(key); ok {
		s.replace(mvcc.Key(bytes.Clone(key)))
	}
}

// replace puts gaps, which must lie in span, in the place of what is known of it.
func (s *gapSet) replace(span mvcc.Span, gaps ...gap) {
	from, to := s.overlapping(span)
	if from < to {
		before, after := s.gaps[from], s.gaps[to-1]
		before.End = span.Start
		after.Start = span.End
		gaps = slices.Concat([]gap{before}, gaps, []gap{after})
		gaps = slices.DeleteFunc(gaps, func(g gap) bool { return bytes.Compare(g.Start, g.End) >= 0 })
	}
	s.gaps = slices.Replace(s.gaps, from, to, gaps...)
	for len(s.gaps) > gapsMax {
		// The oldest deletions are the first that a compaction removes.
		oldest := s.search(slices.MinFunc(s.gaps, func(a, b gap) int { return cmp.Compare(a.since, b.since) }).Start)
		s.gaps = slices.Delete(s.gaps, oldest, oldest+1)
	}
}

// add keeps a gap that was found by a scan which saw all writes through resolved.
func (s *gapSet) add(g gap, resolved mvcc.Revision) {
	if s.creations == nil {
		s.creations = make([]creation, creationsMax)
	}
	if resolved < s.forgotten || max(len(g.Start), len(g.End)) > gapKeyBytesMax {
		return
	}
	s.replace(g.Span, g)
	for _, c := range s.creations {
		if c.rev > resolved && g.Contains(c.key) {
			s.exclude(c.key)
		}
	}
}
