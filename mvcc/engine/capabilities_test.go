package engine

import "braid/mvcc"

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ mvcc.KeyCounter      = (*batch)(nil)
	_ mvcc.PositionDeleter = (*batch)(nil)
)
