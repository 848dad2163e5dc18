package region

import (
	"bytes"
	"cmp"
	"slices"
	"sort"

	"braid/mvcc"
	"braid/region/regionpb"
)

// spanSet is what an attempt locks, arranged for the question that every command asks of it. Everything is found by
// search, because the end of a lease locks each of its keys, and a transaction a range for each operation. It never
// changes.
type spanSet struct {
	leases            []regionpb.LockSpan // ascending
	shared, exclusive disjointSpans
	hasRanges         bool
}

func newSpanSet(spans []regionpb.LockSpan) spanSet {
	var s spanSet
	for _, l := range spans {
		switch {
		case l.Lease != 0:
			s.leases = append(s.leases, l)
		case l.Span.Empty(): // it would break the order of the ends
		case l.Exclusive:
			s.exclusive = append(s.exclusive, l.Span)
		default:
			s.shared = append(s.shared, l.Span)
		}
		s.hasRanges = s.hasRanges || isRange(l)
	}
	byLease := func(a, b regionpb.LockSpan) int { return cmp.Compare(a.Lease, b.Lease) }
	if !slices.IsSortedFunc(s.leases, byLease) {
		slices.SortFunc(s.leases, byLease)
	}
	s.shared, s.exclusive = joinSpans(s.shared), joinSpans(s.exclusive)
	return s
}

// disjointSpans are ascending and do not overlap.
type disjointSpans []mvcc.Span

// joinSpans sorts spans in place, and joins those that overlap.
func joinSpans(spans []mvcc.Span) disjointSpans {
	slices.SortFunc(spans, func(a, b mvcc.Span) int { return bytes.Compare(a.Start, b.Start) })
	joined := spans[:0]
	for _, s := range spans {
		last := len(joined) - 1
		if last < 0 || !spansOverlap(joined[last], s) {
			joined = append(joined, s)
		} else if !joined[last].Covers(s) {
			joined[last].End = s.End
		}
	}
	return joined
}

func (d disjointSpans) overlaps(s mvcc.Span) bool {
	i := sort.Search(len(d), func(i int) bool { return d[i].End == nil || bytes.Compare(d[i].End, s.Start) > 0 })
	return i < len(d) && spansOverlap(d[i], s)
}

// conflicts says whether somebody else must not lock spans.
func (s *spanSet) conflicts(spans []regionpb.LockSpan) bool {
	return slices.ContainsFunc(spans, s.conflict)
}

func (s *spanSet) conflict(l regionpb.LockSpan) bool {
	if l.Lease != 0 {
		i, _ := slices.BinarySearchFunc(s.leases, l.Lease, func(o regionpb.LockSpan, id int64) int { return cmp.Compare(o.Lease, id) })
		for ; i < len(s.leases) && s.leases[i].Lease == l.Lease; i++ {
			if l.Exclusive || s.leases[i].Exclusive {
				return true
			}
		}
		return false
	}
	return s.exclusive.overlaps(l.Span) || l.Exclusive && s.shared.overlaps(l.Span)
}

func spansOverlap(a, b mvcc.Span) bool {
	return (a.End == nil || bytes.Compare(b.Start, a.End) < 0) && (b.End == nil || bytes.Compare(a.Start, b.End) < 0)
}
