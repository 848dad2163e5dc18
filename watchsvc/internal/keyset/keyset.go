// Package keyset is an immutable set of keys, given by spans.
package keyset

import (
	"bytes"
	"slices"
	"sort"

	"braid/mvcc"
)

// Set is ascending spans that are not empty, and neither overlap nor touch.
type Set []mvcc.Span

// New returns the union of some spans. It reuses the slice.
func New(spans []mvcc.Span) Set {
	return mvcc.Union(slices.DeleteFunc(spans, mvcc.Span.Empty))
}

// floor returns the last span that begins at or before a key.
func (s Set) floor(key []byte) (mvcc.Span, bool) {
	i := sort.Search(len(s), func(i int) bool { return bytes.Compare(s[i].Start, key) > 0 })
	if i == 0 {
		return mvcc.Span{}, false
	}
	return s[i-1], true
}

// Contains reports whether a key is in the set.
func (s Set) Contains(key []byte) bool {
	span, ok := s.floor(key)
	return ok && span.Contains(key)
}

// Covers reports whether all keys of a span are in the set.
func (s Set) Covers(span mvcc.Span) bool {
	around, ok := s.floor(span.Start)
	return span.Empty() || ok && around.Covers(span)
}

// Intersect returns the keys that are in both sets.
func (s Set) Intersect(other Set) Set {
	var both Set
	for len(s) > 0 && len(other) > 0 {
		if span := s[0].Intersect(other[0]); !span.Empty() {
			both = append(both, span)
		}
		if s[0].End != nil && (other[0].End == nil || bytes.Compare(s[0].End, other[0].End) < 0) {
			s = s[1:]
		} else {
			other = other[1:]
		}
	}
	return both
}

// Bytes is about how much memory the set takes.
func (s Set) Bytes() int {
	const spanBytes = 48 // two slice headers
	n := 0
	for _, span := range s {
		n += len(span.Start) + len(span.End) + spanBytes
	}
	return n
}
