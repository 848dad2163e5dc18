// Package keyset selects keys by patterns, by their names or by a prefix.
package keyset

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/mvcc"
)

// Set is the union of its fields. Undo files store it as JSON.
type Set struct {
	Prefix   []byte   `json:"prefix,omitempty"`
	Patterns []string `json:"patterns,omitempty"`
	Keys     [][]byte `json:"keys,omitempty"` // sorted
}

// Empty reports whether the set selects nothing.
func (s Set) Empty() bool { return len(s.Prefix)+len(s.Patterns)+len(s.Keys) == 0 }

// Contains reports whether a key is selected.
func (s Set) Contains(key []byte) bool {
	_, named := slices.BinarySearchFunc(s.Keys, key, bytes.Compare)
	return named || s.MatchedPrefix(key) != nil
}

// MatchedPrefix returns the shortest prefix of a key that the set matches, or nil.
func (s Set) MatchedPrefix(key []byte) (shortest []byte) {
	if len(s.Prefix) > 0 && bytes.HasPrefix(key, s.Prefix) {
		shortest = s.Prefix
	}
	for _, pattern := range s.Patterns {
		if prefix, _ := match(pattern, key); prefix != nil && (shortest == nil || len(prefix) < len(shortest)) {
			shortest = prefix
		}
	}
	return shortest
}

// Overlaps reports whether a span may have selected keys.
func (s Set) Overlaps(span mvcc.Span) bool {
	if i, _ := slices.BinarySearchFunc(s.Keys, span.Start, bytes.Compare); i < len(s.Keys) && span.Contains(s.Keys[i]) {
		return true
	}
	shared := 0 // bytes with which all of the span's keys begin
	for shared < min(len(span.Start), len(span.End)) && span.Start[shared] == span.End[shared] {
		shared++
	}
	for _, pattern := range s.Patterns {
		if _, possible := match(pattern, span.Start[:shared]); possible && !Under(literalPrefix(pattern)).Intersect(span).Empty() {
			return true
		}
	}
	return len(s.Prefix) > 0 && !Under(s.Prefix).Intersect(span).Empty()
}

// Range is a span with selected keys. Whole says that it has no others.
type Range struct {
	mvcc.Span
	Whole bool
}

// Ranges returns disjoint ranges that cover the set, in order.
func (s Set) Ranges() (ranges []Range) {
	var all []Range
	if len(s.Prefix) > 0 {
		all = append(all, Range{Under(s.Prefix), true})
	}
	for _, pattern := range s.Patterns {
		all = append(all, Range{Under(literalPrefix(pattern)), !strings.Contains(pattern, "*")})
	}
	for _, key := range s.Keys {
		all = append(all, Range{mvcc.Key(key), true})
	}
	// Two of these are either disjoint or nested. The sort is stable, so a prefix precedes the key of the same name.
	slices.SortStableFunc(all, func(a, b Range) int { return bytes.Compare(a.Start, b.Start) })
	for _, r := range all {
		if len(ranges) == 0 || !ranges[len(ranges)-1].Covers(r.Span) {
			ranges = append(ranges, r)
		}
	}
	return ranges
}

// Clone returns a set that Remove can change.
func (s Set) Clone() Set { return Set{s.Prefix, slices.Clone(s.Patterns), slices.Clone(s.Keys)} }

// Remove drops the patterns and the name that select a key.
func (s *Set) Remove(key []byte) {
	if i, named := slices.BinarySearchFunc(s.Keys, key, bytes.Compare); named {
		s.Keys = slices.Delete(s.Keys, i, i+1)
	}
	s.Patterns = slices.DeleteFunc(s.Patterns, func(pattern string) bool {
		prefix, _ := match(pattern, key)
		return prefix != nil
	})
}

// String quotes the first few patterns and keys.
func (s Set) String() string {
	const shownMax = 8
	var names []string
	if len(s.Prefix) > 0 {
		names = append(names, fmt.Sprintf("%q", s.Prefix))
	}
	for _, pattern := range s.Patterns {
		names = append(names, fmt.Sprintf("%q", pattern))
	}
	for _, key := range s.Keys {
		names = append(names, mvcc.QuoteKey(key))
	}
	if len(names) > shownMax {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shownMax], ", "), len(names)-shownMax)
	}
	return strings.Join(names, ", ")
}

// Under returns the span of the keys with a prefix.
func Under(prefix []byte) mvcc.Span {
	span := mvcc.Span{Start: prefix}
	if end := clientv3.GetPrefixRangeEnd(string(prefix)); end != "\x00" {
		span.End = []byte(end)
	}
	return span
}

// Bounds returns a span as etcd's requests name it, with a zero byte for an open side.
func Bounds(span mvcc.Span) (key, end []byte) {
	key, end = span.Start, span.End
	if len(key) == 0 {
		key = []byte{0}
	}
	if end == nil {
		end = []byte{0}
	}
	return key, end
}

// Escape returns a key with Go's escapes, as --key reads it.
func Escape(key []byte) string {
	quoted := fmt.Sprintf("%q", key)
	return quoted[1 : len(quoted)-1]
}
