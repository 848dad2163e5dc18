package region

import (
	"fmt"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
)

// The life of a merge, in which two adjacent regions on the same stores end and a new one begins:
//
//	open     pd gives the merge an attempt, whose id the new region will have
//	freeze   each leader takes a split's lock and prepares the attempt; reads and lease renewals go on
//	flush    every replica flushes the freeze, and the leaders report that to the planner (M5)
//	commit   pd replaces the regions in its order and directory, unless a leader has asked for an abort (T6)
//	build    each store that finds the new region in a directory makes its state from the frozen two (M6)
//
// An abort arrives as an ordinary decision. A commit does not: the groups that could seal it are gone.

// Frozen returns the merge attempt for which a position is frozen, or zero.
func Frozen(p *Position) pdpb.AttemptID {
	if len(p.Prepared) == 1 && pdpb.IsFreeze(p.Prepared[0].Participants) {
		return p.Prepared[0].Attempt
	}
	return 0
}

// freeze is a request to freeze the region. done gets nil once the entry is proposed.
type freeze struct {
	pdpb.PeerChange
	done func(error)
}

// takeFreeze makes a freeze wait for its lock.
func (ld *leader) takeFreeze(f *freeze) {
	l := &lock{
		attempt: f.Attempt, age: f.Attempt, since: ld.clock, whole: true, freeze: f, fence: pdpb.AnyFence,
		reply: func(_ regionpb.LockGrant, err error) { f.done(err) },
	}
	switch {
	case f.Attempt == 0 || ld.log.OrdersItself():
		f.done(fmt.Errorf("%w: %v", pdpb.ErrInvalidChange, f.PeerChange))
	case !ld.locks.request(l):
		f.done(regionpb.ErrorOf(regionpb.LockBusy)) // a repeated request
	}
}

// proposeFreeze is called when the lock is granted.
func (ld *leader) proposeFreeze(h raftstore.Handle, l *lock) {
	if l.freeze.Epoch == ld.pos().Descriptor.Epoch && !ld.changingPeers() {
		ld.proposePrepares(h, []*Prepare{{
			Request: &regionpb.PrepareRequest{Attempt: l.attempt, Lock: l.id, Participants: pdpb.FreezeParticipants(ld.id)},
			Reply:   func(mvcc.Revision, error) {}, // the planner finds the outcome in reports and the directory
		}})
	}
	if l.state == lockProposed && ld.locks.find(l.attempt) == l {
		l.freeze.done(nil)
		return
	}
	ld.locks.release(l.attempt)
	l.freeze.done(regionpb.ErrorOf(regionpb.LockLost))
}

// applyFreeze keeps a replica from counting as a copy until it has flushed the freeze at index (M5).
func (a *applier) applyFreeze(index uint64) {
	a.splitIndex = index
	a.mustFlush = index
}

// Merge writes the state of the region that replaces two frozen ones into a batch, and returns its position (M6).
// The caller must know that their attempt committed. No key moves: all regions of a store share its engine.
func Merge(state mvcc.Reader, batch mvcc.Batch, left, right *Position) (Position, error) {
	attempt := Frozen(left)
	if attempt == 0 || Frozen(right) != attempt || !left.Descriptor.Precedes(&right.Descriptor) {
		return Position{}, fmt.Errorf("%w: regions %d (%v) and %d (%v) are not frozen for one merge", ErrDiverged, left.Descriptor.ID, left, right.Descriptor.ID, right)
	}
	d := left.Descriptor.Merge(&right.Descriptor, pdpb.RegionID(attempt), max(left.UptoTerm, right.UptoTerm))
	p := InitialPosition(d, max(left.Revision, right.Revision))
	p.Cut, p.Fence, p.Floor = max(left.Cut, right.Cut), max(left.Fence, right.Fence), max(left.Floor, right.Floor)
	if err := dropRegistrations(state, batch, d.Span); err != nil {
		return Position{}, fmt.Errorf("failed to delete the lease registrations of region %d: %w", d.ID, err)
	}
	return p, batch.SetPosition(uint64(d.ID), p.Append(nil))
}

// dropRegistrations makes the next put with each lease register the whole span. A lease's record names only the old
// region's span, so a key in the other half would outlive the lease after a split (M8).
func dropRegistrations(state mvcc.Reader, batch mvcc.Batch, span mvcc.Span) error {
	var failed error
	if err := state.Records(mvcc.RecordRegistered, span, func(k mvcc.RecordKey, _ []byte) bool {
		failed = batch.SetRecord(k, nil)
		return failed == nil
	}); err != nil {
		return err
	}
	return failed
}
