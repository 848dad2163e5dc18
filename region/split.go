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
//	lock     the leader locks the whole region. That waits until all evaluated writes are applied and all
//	         other locks have ended, and stops further evaluation (E3, B8)
//	propose  the entry is alone, and so alone in its item
//	order    pd's machine divides the region in the cut that orders the entry: from then on there are two (I9)
//	apply    every replica narrows its span and writes the new region's first position, in one batch, so
//	         that a crash keeps both or neither (A7)
//	begin    the store's host starts a replica from that position (Observer.Split)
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

// Split hands a request to the leader.
func (m *mailbox) Split(s *Split) { m.addTxn(txnRequest{split: s}) }

// takeSplit makes a split wait for its lock.
func (ld *leader) takeSplit(s *Split) {
	if ld.refuseSplit(s) {
		return
	}
	id := pdpb.AttemptID(s.Child) // region ids and attempts come from one counter
	l := &lock{attempt: id, age: id, since: ld.clock, whole: true, split: s, fence: pdpb.AnyFence, reply: func(_ regionpb.LockGrant, err error) { s.Reply(err) }}
	if !ld.locks.request(l) {
		s.Reply(regionpb.ErrorOf(regionpb.LockLost))
	}
}

func (ld *leader) refuseSplit(s *Split) bool {
	d := ld.pos().Descriptor
	if d.CanSplit(s.Key) && ld.cfg.Order != nil {
		return false
	}
	s.Reply(&regionpb.Error{Code: regionpb.EpochMismatch, Descriptor: &d})
	return true
}

// proposeSplit is called when the lock is granted.
func (ld *leader) proposeSplit(h raftstore.Handle, l *lock) {
	s := l.split
	if ld.refuseSplit(s) {
		ld.locks.release(l.attempt)
		return
	}
	p := &proposal{index: h.LastIndex() + 1, term: ld.role.Term, split: s, bytes: 256}
	e := regionpb.Entry{Term: p.term, Index: p.index, Fence: ld.fence(), Seals: ld.nextSeals(),
		Split: &regionpb.Split{Key: s.Key, Child: s.Child, Auto: s.Auto}}
	if ld.changingPeers() || !ld.propose(h, p, &e) {
		ld.locks.release(l.attempt)
		s.Reply(regionpb.ErrorOf(regionpb.LockLost))
		return
	}
	l.state = lockProposed
}

// splits reports whether an item has a split. A split reads what earlier items wrote, so it needs a batch of its own.
func splits(entries []entryInfo) bool {
	for i := range entries {
		if f := entries[i].facts; len(f) == 1 && f[0].Child != 0 {
			return true
		}
	}
	return false
}

// splitsThrough reports whether a split at or below an index is not applied yet.
func (a *applier) splitsThrough(index uint64) bool { return a.in.splitsThrough(index) }

// applySplit divides the region by an entry of an item.
func (a *applier) applySplit(batch mvcc.Batch, it *pdpb.Item, index, term uint64, s *regionpb.Split) error {
	d := &a.pos.Descriptor
	if !d.CanSplit(s.Key) {
		return fmt.Errorf("%w: entry %d splits %v at %q (I9)", ErrDiverged, index, d, s.Key)
	}
	left, right := d.Split(s.Key, s.Child, index, term)
	right.AutoSplit = s.Auto
	if err := a.partLeases(batch, left.Span, right.Span); err != nil {
		return err
	}
	child := InitialPosition(right, max(a.pos.Revision, it.Last()))
	child.Cut, child.Fence, child.Floor = it.Cut, max(a.pos.Fence, it.Fence), a.pos.Floor
	if err := batch.SetPosition(uint64(right.ID), child.Append(nil)); err != nil {
		return fmt.Errorf("writing the position of region %d: %w", right.ID, err)
	}
	a.pos.Descriptor, a.born, a.splitIndex = left, &child, index
	a.mustFlush = index
	a.listener.splitApplied(s.Child, &left)
	return nil
}

// partLeases updates lease records for a split. A record does not list its own region, so one whose lease has keys in
// the other half must list that half from now on (L1). The leases recorded in the right half are reported as gone.
func (a *applier) partLeases(batch mvcc.Batch, left, right mvcc.Span) error {
	for _, x := range [2]struct{ records, keys mvcc.Span }{{left, right}, {right, left}} {
		var ids []int64
		if err := a.cfg.Engine.Records(mvcc.RecordLease, x.records, func(k mvcc.RecordKey, _ []byte) bool {
			ids = append(ids, k.ID)
			return true
		}); err != nil {
			return fmt.Errorf("reading leases: %w", err)
		}
		slices.Sort(ids)
		if err := a.addSpan(batch, ids, x.keys); err != nil {
			return err
		}
		if bytes.Equal(x.records.Start, left.Start) {
			continue
		}
		for _, id := range ids {
			a.listener.leaseApplied(id, nil)
			if a.cfg.Observer.Leases != nil {
				a.leaseChanges = append(a.leaseChanges, LeaseChange{ID: id})
			}
		}
	}
	return nil
}

// addSpan adds a span to the record of each lease that has keys in it. ids are ascending.
func (a *applier) addSpan(batch mvcc.Batch, ids []int64, span mvcc.Span) error {
	var keys []mvcc.RecordKey
	if err := a.cfg.Engine.Attaching(ids, span, func(id int64) { keys = append(keys, regionpb.LeaseKey(id)) }); err != nil {
		return fmt.Errorf("reading keys of leases: %w", err)
	}
	var effects []regionpb.RecordEffect
	var damaged error
	if err := a.cfg.Engine.Lookup(keys, func(i int, data []byte) {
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
	return a.putRecords(batch, effects)
}
