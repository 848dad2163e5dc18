package store

import (
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/region/host"
)

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ host.SelectiveHashState = (*engine.Snapshot)(nil)
	_ mvcc.HeadReader         = hostEngine{}
	_ mvcc.StoredCounter      = hostEngine{}
)
