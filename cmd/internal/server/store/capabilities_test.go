package store

import (
	"braid/mvcc"
)

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ mvcc.HeadReader         = hostEngine{}
	_ mvcc.StoredCounter      = hostEngine{}
)
