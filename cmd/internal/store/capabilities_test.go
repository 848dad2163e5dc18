package store

import (
	"braid/mvcc/engine"
	"braid/region/host"
)

var _ host.SelectiveHashState = (*engine.Snapshot)(nil)
