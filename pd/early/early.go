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

// Mutants drop rules on purpose, so that tests can show that the rules are needed.
type Mutants struct {
	// AnyFacts: a cut may be early although it splits, merges or moves a region (Y1).
	AnyFacts bool
	// AwaitOnePart: the proposer keeps a cut once its first early part is committed (Y3).
	AwaitOnePart bool
	// KeepAtCommit: every replica applies an early cut as soon as it is committed (Y2).
	KeepAtCommit bool
	// ConfirmAnyTerm: a report confirms an early part by its index alone (Y3).
	ConfirmAnyTerm bool
	// CutBehind: a cut is proposed behind an undecided one (Y4).
	CutBehind bool
	// KeepAfterDrop: the proposer keeps a cut for which it has proposed a drop record (Y5).
	KeepAfterDrop bool
	// NeverDrop: the proposer waits for its entries without limit (Y5).
	NeverDrop bool
	// DropUnknown: a new leader drops a cut of which it knows nothing (Y6).
	DropUnknown bool
}
