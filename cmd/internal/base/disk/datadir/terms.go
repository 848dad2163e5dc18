package datadir

import (
	"fmt"
	"strings"

	"braid/pd/pdpb"
)

// Terms are what all members of a cluster must agree on: one that began with other keys, or numbers its entries
// differently, must not vote. r is nil for a cluster that began empty. Released builds compare the exact text.
func Terms(mode string, r *pdpb.Restored) string {
	terms := mode + " mode"
	if r != nil && r.ID == StandbyID {
		terms += " as a standby (--standby-of)"
	} else if r != nil {
		terms += fromSnapshotTerms + fmt.Sprintf("%x, restored at revision %d and compacted at %d", r.ID, r.Revision, max(r.Floor, 0))
	}
	return terms
}

const fromSnapshotTerms = " from snapshot "

// BeganWithData reports whether Terms are those of a restored, imported or recovered cluster.
func BeganWithData(terms string) bool { return strings.Contains(terms, fromSnapshotTerms) }

// DescribeTerms words Terms for an operator. Their fixed text calls a recovery a restored snapshot.
func DescribeTerms(terms string) string {
	return strings.NewReplacer(fromSnapshotTerms, ", begun by restore or recovery ", ", restored at ", " at ").Replace(terms)
}
