package regionpb

import (
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// Predecessor is the last leader of some keys before a new one: no leader between the two served them (L8).
// After a split or a merge, it led another region.
type Predecessor struct {
	Store  raftid.StoreID
	Region pdpb.RegionID
	Term   uint64
	Span   mvcc.Span
}
