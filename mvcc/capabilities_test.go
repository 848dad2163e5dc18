package mvcc

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ HeadReader      = (*MemStore)(nil)
	_ KeyCounter      = (*memBatch)(nil)
	_ PositionDeleter = (*memBatch)(nil)
)
