package region

import (
	"bytes"
	"fmt"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
)

// The life of a split:
//
//	lock     the leader locks the whole region: when it has the lock everything that was evaluated is applied
//	         and no attempt holds anything here, and until it ends nothing is evaluated (E3, B8)
//	propose  the entry is alone, and so alone in its item
//	order    pd's machine divides the region in the cut that orders the entry: from then on there are two (I9)
//	apply    every replica narrows its span, and writes the position from which a replica of the new region
//	         begins, in one batch: the one is there exactly when the other has happened (A7)
//	begin    whoever runs the replicas of this store runs one from that position (Observer.Split)
//
// No key moves: all regions of a store share its engine.

// Split asks the leader to give the keys from Key on to a region of their own.
type Split struct {
	Key   []byte        // must not change any more
	Child pdpb.RegionID // of the new region: an id that pd has given out for this
	Auto  bool          // a policy chose the key
	// Reply is called exactly once and must not block, when the split is applied or never will be. Unknown
	// leaves that open. EpochMismatch says that the key does not divide the region, which has changed maybe.
	// LockLost says to try again, as when the region's peers are changing (G2). So does TooManyRequests, when
	// the quorum is far behind (Z4).
	Reply func(error)
}

// Split hands a request to the leader. Any goroutine.
func (r *Replica) Split(s *Split) { r.enqueue(txnRequest{split: s}) }

// takeSplit makes a split wait for its lock.
func (r *Replica) takeSplit(h raftstore.Handle, s *Split) {
	if r.refuseSplit(s) {
		return
	}
	id := pdpb.AttemptID(s.Child) // of the same counter
	l := &lock{attempt: id, age: id, since: r.clock, whole: true, split: s, fence: pdpb.AnyFence, reply: func(_ regionpb.LockGrant, err error) { s.Reply(err) }}
	switch {
	case r.cfg.Mutants.NoSplitFence:
		r.proposeSplit(h, l)
	case !r.locks.request(l):
		s.Reply(regionpb.ErrorOf(regionpb.LockLost))
	}
}

func (r *Replica) refuseSplit(s *Split) bool {
	d := r.pos.Descriptor
	if d.CanSplit(s.Key) && r.cfg.Order != nil {
		return false
	}
	s.Reply(&regionpb.Error{Code: regionpb.EpochMismatch, Descriptor: &d})
	return true
}

// proposeSplit is called when the lock is granted.
func (r *Replica) proposeSplit(h raftstore.Handle, l *lock) {
	s := l.split
	if r.refuseSplit(s) {
		r.locks.release(l.attempt)
		return
	}
	p := &proposal{index: h.LastIndex() + 1, term: r.role.Term, split: s, bytes: 256}
	e := regionpb.Entry{Term: p.term, Index: p.index, Fence: r.fence, Seals: r.in.Seals(r.sealed+1, r.lim.SealsMax),
		Split: &regionpb.Split{Key: s.Key, Child: s.Child, Auto: s.Auto}}
	if r.held != nil || r.changingPeers() || !r.propose(h, p, &e) {
		r.locks.release(l.attempt)
		s.Reply(regionpb.ErrorOf(regionpb.LockLost))
		return
	}
	l.state = lockProposed
}

// splits says whether an item has a split, which wants all before it to be visible, and to be the last in its
// batch.
func splits(entries []entryInfo) bool {
	for i := range entries {
		if f := entries[i].facts; len(f) == 1 && f[0].Child != 0 {
			return true
		}
	}
	return false
}

// applySplit divides the region by an entry of an item.
func (r *Replica) applySplit(batch mvcc.Batch, it *pdpb.Item, index, term uint64, s *regionpb.Split) error {
	d := &r.pos.Descriptor
	if !d.CanSplit(s.Key) {
		return fmt.Errorf("%w: entry %d splits %v at %q (I9)", ErrDiverged, index, d, s.Key)
	}
	left, right := d.Split(s.Key, s.Child, index, term)
	right.AutoSplit = s.Auto
	if err := r.partLeases(batch, left.Span, right.Span); err != nil {
		return err
	}
	child := InitialPosition(right, max(r.pos.Revision, it.Last()))
	child.Cut, child.Fence, child.Floor = it.Cut, max(r.pos.Fence, it.Fence), r.pos.Floor
	if err := batch.SetPosition(uint64(right.ID), child.Append(nil)); err != nil {
		return fmt.Errorf("writing the position of region %d: %w", right.ID, err)
	}
	r.pos.Descriptor, r.born, r.splitIndex = left, &child, index
	r.setMustFlush(index)
	r.locks.release(pdpb.AttemptID(s.Child))
	if r.cfg.Mutants.SplitLocksStay {
		return nil
	}
	for _, w := range r.locks.takeWaiting() { // for what may be the other region's now
		w.reply(regionpb.LockGrant{}, &regionpb.Error{Code: regionpb.EpochMismatch, Descriptor: &left})
	}
	return nil
}

// partLeases adds to the records of leases the half of the region in which they are not, if the leases have
// keys there: in the region of its record a lease may have keys that nothing else tells of (L1). Leases that are
// recorded in the right half have gone, as far as this region's leader is concerned.
func (r *Replica) partLeases(batch mvcc.Batch, left, right mvcc.Span) error {
	for _, x := range [2]struct{ records, keys mvcc.Span }{{left, right}, {right, left}} {
		var ids []int64
		if err := r.cfg.Engine.Records(mvcc.RecordLease, x.records, func(k mvcc.RecordKey, _ []byte) bool {
			ids = append(ids, k.ID)
			return true
		}); err != nil {
			return fmt.Errorf("reading leases: %w", err)
		}
		slices.Sort(ids)
		if !r.cfg.Mutants.SplitLeasesStay {
			if err := r.addSpan(batch, ids, x.keys); err != nil {
				return err
			}
		}
		if bytes.Equal(x.records.Start, left.Start) {
			continue
		}
		for _, id := range ids {
			r.ev.leases.note(id, nil)
			if r.cfg.Observer.Leases != nil {
				r.leaseChanges = append(r.leaseChanges, LeaseChange{ID: id})
			}
		}
	}
	return nil
}

// addSpan adds a span to the records of those of some leases, in ascending order, that have keys there.
func (r *Replica) addSpan(batch mvcc.Batch, ids []int64, span mvcc.Span) error {
	var keys []mvcc.RecordKey
	if err := r.cfg.Engine.Attaching(ids, span, func(id int64) { keys = append(keys, regionpb.LeaseKey(id)) }); err != nil {
		return fmt.Errorf("reading keys of leases: %w", err)
	}
	var effects []regionpb.RecordEffect
	var damaged error
	if err := r.cfg.Engine.Lookup(keys, func(i int, data []byte) {
		rec, err := regionpb.DecodeLeaseRecord(bytes.Clone(data))
		if err != nil {
			damaged = fmt.Errorf("record of lease %x: %w", uint64(keys[i].ID), err)
		} else if rec.AddSpan(span) {
			effects = append(effects, regionpb.RecordEffect{Key: keys[i], Value: rec.Append(nil)})
		}
	}); err != nil {
		return fmt.Errorf("reading leases: %w", err)
	}
	if damaged != nil {
		return damaged
	}
	return r.putRecords(batch, effects)
}
