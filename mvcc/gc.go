package mvcc

// GCRange is one span's part in a garbage collection.
type GCRange struct {
	Span Span
	// From is the To of the span's last complete collection, or 0. To is the compaction revision.
	From, To Revision
	// Abandoned ends the collection of this range. The pace function may set it, and the store does when a snapshot
	// replaces part of the span.
	Abandoned bool
}

// GCStats says what one collection did.
type GCStats struct {
	Visited  int64 // revision index records looked at
	Removed  int64 // versions removed, tombstones included
	Bytes    int64 // LogicalSize of what was removed
	Complete bool  // the walk reached its end
}
