package pdpb

import "braid/mvcc"

// Changes is what a store's stream has shown of a region, which need not have a replica there: none of the region's
// keys has an event above Since and Last, up to Through (W13).
type Changes struct {
	// Since is where the stream began to name the region's items.
	Since mvcc.Revision
	// Last is the highest revision that one of those items has given to the region.
	Last mvcc.Revision
	// Through is the stream's watermark.
	Through mvcc.Revision
	// Directory is the version from which on the directory says which keys the region has. An earlier one may lack a
	// split or a merge, which consume no revision.
	Directory uint64
}
