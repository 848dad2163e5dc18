// Package early decides early cuts, which order a region's entry while it is still being replicated, so that a write
// takes one quorum round instead of two. See docs/design/early-cuts.md.
//
// An early cut is kept if its entries commit, and is then an ordinary cut. Otherwise it is dropped and has no effect.
// A Proposer makes that decision for the cuts of its own term, and an Inquiry for one that a new leader inherits.
// Both are pure, and belong to the owner of pd's group.
package early

// Outcome is what became of an early cut.
type Outcome uint8

const (
	// Undecided: apply must stop before the cut.
	Undecided Outcome = iota
	// Kept: the cut is applied like any other.
	Kept
	// Dropped: the cut is skipped.
	Dropped
)

func (o Outcome) String() string { return [...]string{"undecided", "kept", "dropped"}[o] }
