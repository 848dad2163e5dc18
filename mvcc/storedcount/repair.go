package storedcount

import (
	"fmt"
	"slices"

	"braid/mvcc"
)

// Rebuild distrusts all counts: none is used from now on, until Maintain has scanned its keys again. Whatever made one
// count wrong has probably affected others.
func (t *Table) Rebuild() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.distrusted = true
}

// Recheck is called when all keys of span have been deleted. Maintain then scans the buckets at its edges, and those
// inside that still count keys. A count that was too low has become negative, which needs no scan to be noticed.
func (t *Table) Recheck(span mvcc.Span) {
	t.mu.Lock()
	defer t.mu.Unlock()
	from, to := t.overlappingLocked(span)
	for i := from; i < to; i++ {
		if b := t.buckets[i]; b.KeyCount != (mvcc.KeyCount{}) || !span.Covers(t.spanLocked(i)) {
			b.suspect, t.due = true, true
		}
	}
}

// Audit has Maintain compare every count of span with a scan.
func (t *Table) Audit(span mvcc.Span) {
	t.mu.Lock()
	defer t.mu.Unlock()
	from, to := t.overlappingLocked(span)
	for _, b := range t.buckets[from:to] {
		b.suspect, t.due = true, true
	}
}

// RetryUnreadable lets Maintain return the buckets whose scans have failed once more.
func (t *Table) RetryUnreadable() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range t.buckets {
		t.due = t.due || b.unreadable
		b.unreadable = false
	}
}

// discardLocked makes all buckets unknown, and returns the contradiction that no caller has seen yet. It keeps their
// bounds, so that batches do not all wait for one bucket. A bucket that Replace is working on is unknown already.
func (t *Table) discardLocked() error {
	for start := []byte{}; start != nil; {
		at, _ := t.awaitLocked(mvcc.Key(start))
		start = t.spanLocked(at).End
		if b := t.buckets[at]; b.known {
			if err := t.rewriteLocked(at, at+1, []*bucket{newBucket(b.start, state{})}); err != nil {
				return err
			}
		}
	}
	contradiction := t.contradiction
	t.distrusted, t.contradiction = false, nil
	return contradiction
}

// noteNegativeLocked distrusts the counts if a committed batch has deleted more keys than a bucket had.
func (t *Table) noteNegativeLocked(buf *buffers) {
	at := slices.IndexFunc(buf.held, func(b *bucket) bool { return b.known && !b.staged.known })
	if at < 0 || t.distrusted || slices.ContainsFunc(buf.changes, func(c change) bool { return c.doubt }) {
		return
	}
	b := buf.held[at]
	t.distrusted = true
	t.contradiction = fmt.Errorf("%w: more keys were deleted after %q than the %d that were stored", ErrMiscounted, b.start, b.Keys)
}

// Verify compares records, which are in key order, with the keys that they count. scan is Heads for any span. The
// error wraps ErrMiscounted if some records are wrong.
func Verify(records []Record, scan func(mvcc.Span, func(*mvcc.Version) bool) error) error {
	var first string
	wrong := 0
	for i, r := range records {
		stored, span := decodeState(r.Value), mvcc.Span{Start: r.Start}
		if !stored.known {
			continue
		}
		if i+1 < len(records) {
			span.End = records[i+1].Start
		}
		var found mvcc.KeyCount
		var deleted mvcc.Revision
		if err := scan(span, func(v *mvcc.Version) bool {
			if v.Tombstone() {
				deleted = max(deleted, v.Mod)
			} else {
				found = found.Plus(mvcc.KeyCount{Keys: 1, KeyBytes: int64(len(v.Key))})
			}
			return true
		}); err != nil {
			return err
		}
		switch {
		case found == stored.KeyCount && deleted <= stored.last:
			continue
		case wrong > 0:
		case found != stored.KeyCount:
			first = fmt.Sprintf("%v has %d keys of %d bytes, not %d of %d", span, found.Keys, found.KeyBytes, stored.Keys, stored.KeyBytes)
		default:
			first = fmt.Sprintf("%v lacks the deletion at revision %d", span, deleted)
		}
		wrong++
	}
	if wrong > 0 {
		return fmt.Errorf("%w: %s (%d of %d records are wrong)", ErrMiscounted, first, wrong, len(records))
	}
	return nil
}
