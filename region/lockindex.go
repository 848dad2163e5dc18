package region

import (
	"slices"

	"braid/region/regionpb"
)

// indexedSpansMax is the size above which a lock is searched instead of indexed. A revocation may lock thousands of keys.
const indexedSpansMax = 256

// lockIndex finds conflicts with held locks. For single keys and leases, the cost does not grow with the number of
// holders. The zero value is empty.
type lockIndex struct {
	holders map[lockTarget]holderCount
	wide    []*lock // not in holders: locks on ranges, on the whole region or on many keys
}

// lockTarget is a key or a lease.
type lockTarget struct {
	key   string
	lease int64
}

type holderCount struct{ shared, exclusive int32 }

func isRange(s regionpb.LockSpan) bool {
	_, single := s.Span.Single()
	return s.Lease == 0 && !single
}

// add indexes a lock, whose spans must not change until it is removed.
func (x *lockIndex) add(l *lock) {
	if l.whole || l.set.hasRanges || len(l.spans) > indexedSpansMax {
		x.wide = append(x.wide, l)
	} else {
		x.count(l, 1)
	}
}

func (x *lockIndex) remove(l *lock) {
	if i := slices.Index(x.wide, l); i >= 0 {
		x.wide = slices.Delete(x.wide, i, i+1)
	} else {
		x.count(l, -1)
	}
}

func (x *lockIndex) count(l *lock, delta int32) {
	if x.holders == nil {
		x.holders = map[lockTarget]holderCount{}
	}
	for _, s := range l.spans {
		target := lockTarget{string(s.Span.Start), s.Lease}
		n := x.holders[target]
		if s.Exclusive {
			n.exclusive += delta
		} else {
			n.shared += delta
		}
		if n == (holderCount{}) {
			delete(x.holders, target)
		} else {
			x.holders[target] = n
		}
	}
	if len(x.holders) == 0 {
		x.holders = nil // maps do not shrink, and most regions are idle
	}
}

// conflicts reports whether spans conflict with any of held, which are the indexed locks.
func (x *lockIndex) conflicts(held []*lock, spans []regionpb.LockSpan) bool {
	if slices.ContainsFunc(spans, isRange) {
		return anyConflict(held, spans)
	}
	for _, s := range spans {
		if n := x.holders[lockTarget{string(s.Span.Start), s.Lease}]; n.exclusive > 0 || s.Exclusive && n.shared > 0 {
			return true
		}
	}
	return anyConflict(x.wide, spans)
}

func anyConflict(locks []*lock, spans []regionpb.LockSpan) bool {
	return slices.ContainsFunc(locks, func(l *lock) bool { return l.conflicts(spans) })
}
