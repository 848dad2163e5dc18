package engine

import "braid/mvcc"

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ mvcc.EachReader      = (*Engine)(nil)
	_ mvcc.HeadReader      = (*Engine)(nil)
	_ mvcc.HeadReader      = (*Snapshot)(nil)
	_ mvcc.KeyCounter      = (*batch)(nil)
	_ mvcc.KeyCounter      = loadBatch{}
	_ mvcc.PositionDeleter = (*batch)(nil)
)
