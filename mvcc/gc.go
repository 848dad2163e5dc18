package mvcc

import "context"

// GCRange is one span's part in a garbage collection.
type GCRange struct {
	Span Span
	// From is the To of the span's last complete collection, or 0. To is the compaction revision.
	From, To Revision
	// Abandoned ends the collection of this range. The pace function may set it, and the store does when a snapshot
	// replaces part of the span.
	Abandoned bool
}

// GCRanges is GC for several ranges. It calls pace first.
func (s *MemStore) GCRanges(_ context.Context, ranges []GCRange, pace func() error) (total GCStats, err error) {
	if err := pace(); err != nil {
		return total, err
	}
	for _, r := range ranges {
		if !r.Abandoned {
			st := s.GC(r.Span, r.From, r.To)
			total.Visited += st.Visited
			total.Removed += st.Removed
			total.Bytes += st.Bytes
		}
	}
	total.Complete = true
	return total, nil
}
