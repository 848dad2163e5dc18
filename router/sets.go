package router

import (
	"bytes"
	"iter"
	"slices"

	"github.com/google/btree"

	"braid/mvcc"
)

// btreeDegree is the one that the regions' overlay uses.
const btreeDegree = 32

// spanSet is a union of spans. The zero value is empty.
type spanSet struct {
	tree *btree.BTreeG[mvcc.Span] // no two overlap or touch
}

// from returns the spans that end after key, in order.
func (s *spanSet) from(key []byte) iter.Seq[mvcc.Span] {
	return func(yield func(mvcc.Span) bool) {
		if s.tree == nil {
			return
		}
		first := mvcc.Span{Start: key}
		if span, ok := s.at(key); ok {
			first = span
		}
		s.tree.AscendGreaterOrEqual(first, yield)
	}
}

// floor returns the last span that starts at or before key.
func (s *spanSet) floor(key []byte) (span mvcc.Span, ok bool) {
	if s.tree != nil {
		s.tree.DescendLessOrEqual(mvcc.Span{Start: key}, func(found mvcc.Span) bool {
			span, ok = found, true
			return false
		})
	}
	return span, ok
}

// at returns the span that contains key.
func (s *spanSet) at(key []byte) (mvcc.Span, bool) {
	span, ok := s.floor(key)
	return span, ok && span.Contains(key)
}

func (s *spanSet) contains(key []byte) bool {
	_, ok := s.at(key)
	return ok
}

func (s *spanSet) overlaps(span mvcc.Span) bool {
	for next := range s.from(span.Start) {
		return !next.Intersect(span).Empty()
	}
	return false
}

// gaps returns the parts of span that are not in the set, in order.
func (s *spanSet) gaps(span mvcc.Span) (gaps []mvcc.Span) {
	for next := range s.from(span.Start) {
		if next.Intersect(span).Empty() {
			break
		}
		if bytes.Compare(span.Start, next.Start) < 0 {
			gaps = append(gaps, mvcc.Span{Start: span.Start, End: next.Start})
		}
		if next.End == nil {
			return gaps
		}
		span.Start = next.End
	}
	if !span.Empty() {
		gaps = append(gaps, span)
	}
	return gaps
}

// add joins span with those that it overlaps or touches, so that each is visited only once more.
func (s *spanSet) add(span mvcc.Span) {
	if span.Empty() {
		return
	}
	if s.tree == nil {
		s.tree = btree.NewG(btreeDegree, func(a, b mvcc.Span) bool { return bytes.Compare(a.Start, b.Start) < 0 })
	}
	if before, ok := s.floor(span.Start); ok && reaches(before, span.Start) {
		span.Start = before.Start
	}
	var joined []mvcc.Span
	for next := range s.from(span.Start) {
		if !reaches(span, next.Start) {
			break
		}
		joined = append(joined, next)
	}
	for _, next := range joined {
		s.tree.Delete(next)
		if span.End != nil && reaches(next, span.End) {
			span.End = next.End
		}
	}
	s.tree.ReplaceOrInsert(span)
}

// reaches reports whether a span ends at or after key.
func reaches(span mvcc.Span, key []byte) bool {
	return span.End == nil || bytes.Compare(span.End, key) >= 0
}

// keySet is an ordered set of keys. It sorts them only when they are searched, which most transactions never do.
// The zero value is empty.
type keySet struct {
	unsorted [][]byte
	tree     *btree.BTreeG[[]byte]
}

func (s *keySet) add(key []byte) { s.unsorted = append(s.unsorted, key) }

func (s *keySet) sort() {
	for _, key := range s.unsorted {
		if s.tree == nil {
			s.tree = btree.NewG(btreeDegree, func(a, b []byte) bool { return bytes.Compare(a, b) < 0 })
		}
		s.tree.ReplaceOrInsert(key)
	}
	s.unsorted = s.unsorted[:0]
}

// in returns the keys of a span, in order.
func (s *keySet) in(span mvcc.Span) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		s.sort()
		if s.tree != nil {
			s.tree.AscendGreaterOrEqual(span.Start, func(key []byte) bool { return span.Contains(key) && yield(key) })
		}
	}
}

func (s *keySet) overlaps(span mvcc.Span) bool {
	for range s.in(span) {
		return true
	}
	return false
}

func (s *keySet) remove(span mvcc.Span) {
	for _, key := range slices.Collect(s.in(span)) {
		s.tree.Delete(key)
	}
}
