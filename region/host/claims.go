package host

import (
	"bytes"
	"slices"

	"braid/mvcc"
)

// Each key has at most one claimant on a store: a replica or a discard (X3). An uninitialized replica claims the
// span that the directory gave it. A replica accepts only snapshots within its claim, so a snapshot never overlaps
// another replica, and a split never meets a running replica of its child.

func overlaps(a, b mvcc.Span) bool { return !a.Intersect(b).Empty() }

// claimed reports whether any key of span has a claimant.
func (h *Host) claimed(span mvcc.Span) bool {
	h.mu.RLock()
	defer h.mu.RUnlock()
	i := h.searchLocked(span.Start)
	for _, r := range h.mu.sorted[max(i-1, 0):min(i+1, len(h.mu.sorted))] {
		if overlaps(r.span, span) {
			return true
		}
	}
	return slices.ContainsFunc(h.mu.discards, func(x *discard) bool { return overlaps(x.span, span) })
}

// sweep schedules a discard of every span without a claimant. Such data is left by a crash after a snapshot narrowed
// a replica, and by a restore, which gives every store the whole backup.
func (h *Host) sweep() {
	h.mu.Lock()
	defer h.mu.Unlock()
	var claims []mvcc.Span
	for _, r := range h.mu.sorted {
		claims = append(claims, r.span)
	}
	for _, x := range h.mu.discards {
		claims = append(claims, x.span)
	}
	slices.SortFunc(claims, func(a, b mvcc.Span) int { return bytes.Compare(a.Start, b.Start) })
	h.discardGapsLocked(mvcc.Span{}, claims)
}

// discardGapsLocked schedules a discard of what lies in span and outside claims, which are within it and in key order.
func (h *Host) discardGapsLocked(span mvcc.Span, claims []mvcc.Span) {
	next := span.Start
	for _, c := range claims {
		if bytes.Compare(next, c.Start) < 0 {
			h.discardLocked(&discard{span: mvcc.Span{Start: next, End: c.Start}})
		}
		if next = c.End; bytes.Equal(next, span.End) {
			return
		}
	}
	h.discardLocked(&discard{span: mvcc.Span{Start: next, End: span.End}})
}

// hold postpones discards of the replica's span until release is called. It protects writes to the engine that do not
// end with the replica's group. It fails if the replica has been removed.
func (r *Replica) hold() (span mvcc.Span, release func(), err error) {
	h := r.host
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.byID[r.id] != r {
		return span, nil, errNotOwned
	}
	held := new(r.span)
	h.mu.holds[held] = true
	return *held, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.mu.holds, held)
		if len(h.mu.discards) > 0 {
			h.cfg.Wake(TaskDiscard)
		}
	}, nil
}

func (h *Host) heldLocked(span mvcc.Span) bool {
	for held := range h.mu.holds {
		if overlaps(*held, span) {
			return true
		}
	}
	return false
}
