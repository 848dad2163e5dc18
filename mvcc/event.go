package mvcc

import "cmp"

// EventID is a position in the history of events. With Sub 0 it is the start of a revision.
type EventID struct {
	Rev Revision
	Sub int64
}

// ID returns the position of the event that wrote the version.
func (v *Version) ID() EventID { return EventID{v.Mod, v.Sub} }

// Compare orders positions by revision, then by their place in the transaction (R1).
func (a EventID) Compare(b EventID) int {
	return cmp.Or(cmp.Compare(a.Rev, b.Rev), cmp.Compare(a.Sub, b.Sub))
}

// Before reports whether a precedes b.
func (a EventID) Before(b EventID) bool { return a.Compare(b) < 0 }
