package recovery

import (
	"context"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"braid/mvcc"
	"braid/pd"
	"braid/pd/early"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
)

// itemSet holds order items by region and number.
type itemSet map[pdpb.RegionID]map[uint64]pdpb.Item

func (s itemSet) add(items ...pdpb.Item) {
	for _, it := range items {
		if s[it.Region] == nil {
			s[it.Region] = map[uint64]pdpb.Item{}
		}
		s[it.Region][it.N] = it
	}
}

func (s itemSet) merge(other itemSet) {
	for _, items := range other {
		for _, it := range items {
			s.add(it)
		}
	}
}

// mergeCommitted is merge for items of committed cuts, on which all members of a cluster agree.
func (s itemSet) mergeCommitted(other itemSet) error {
	for id, items := range other {
		for n, it := range items {
			if have, ok := s[id][n]; ok && !have.Equal(&it) {
				return fmt.Errorf("its history of region %d contradicts that of another directory; it may be from an earlier cluster with the same flags", id)
			}
		}
	}
	s.merge(other)
	return nil
}

// history is what survives of the cluster's order: a state of pd, and items from any time.
type history struct {
	machine *pd.Machine
	items   itemSet
	replay  pd.Replay // holds an undecided early cut
}

func emptyHistory() *history {
	return &history{machine: pd.NewMachine(), items: itemSet{}}
}

// readHistory replays pd's log from its checkpoint through an index. An undecided early cut is left out.
func readHistory(ctx context.Context, log *wal.GroupLog, through uint64) (*history, error) {
	h, next := emptyHistory(), uint64(1)
	if c := log.Checkpoint(); c != nil {
		var err error
		if h.machine, err = pd.LoadMachine(c.Data); err != nil {
			return nil, err
		}
		for _, d := range h.machine.Directory().Regions {
			h.items.add(h.machine.Core().AppendItems(nil, d.ID, 0)...)
		}
		next = c.Index + 1
	}
	h.replay = pd.Replay{Machine: h.machine, OnCut: func(cut *order.CutResult) { h.items.add(cut.Items...) }}
	return h, eachEntry(ctx, log, next, min(through, log.LastIndex()), h.replay.Add)
}

// settle applies an undecided early cut like one that is not committed: its writes may have been acknowledged (Y9).
// The cut is dropped if a replica has applied a silent entry in the place of one of its own.
func (h *history) settle(positions []region.Position) error {
	awaited, err := h.replay.Awaited()
	if err != nil {
		return err
	}
	for _, e := range awaited {
		for i := range positions {
			if p := &positions[i]; p.Descriptor.ID == e.Region && p.Index >= e.Index && p.Upto < e.Index {
				return h.replay.Decide(early.Dropped)
			}
		}
	}
	return h.replay.Decide(early.Kept)
}

func eachEntry(ctx context.Context, log *wal.GroupLog, first, last uint64, visit func(*raftpb.Entry) error) error {
	const chunkBytes = 4 << 20
	for first <= last {
		if err := ctx.Err(); err != nil {
			return err
		}
		entries, err := log.Entries(first, last+1, chunkBytes)
		for i := 0; i < len(entries) && err == nil; i++ {
			if err = visit(entries[i]); err == nil {
				first++
			}
		}
		if err != nil {
			return fmt.Errorf("entry %d of group %d: %w", first, log.ID(), err)
		}
	}
	return nil
}

// completeThrough returns a revision through which a replica at p has every change of its span.
// The position alone is not enough: that of an idle region is arbitrarily old.
func (h *history) completeThrough(p *region.Position) mvcc.Revision {
	through := max(p.Revision, p.Floor)
	if next, ok := h.items[p.Descriptor.ID][p.Item+1]; ok {
		before := next.Base
		for _, d := range next.Decisions {
			if d.Commit {
				before = min(before, d.Rev-1) // an item without entries has the decision's revision as its base
			}
		}
		return max(through, before)
	}
	if at, ok := h.machine.Core().Position(p.Descriptor.ID); ok && p.Item >= at.Newest {
		return max(through, h.machine.Core().Mark().Rev)
	}
	return through
}

// explains reports whether h contains everything that regions have sealed or applied after the
// committed mark. If it does not, another leader of pd may have replaced the cuts after that mark.
func (h *history) explains(committed pdpb.Mark, sealed itemSet, positions []region.Position) bool {
	for id, items := range sealed {
		for n, it := range items {
			if own := h.items[id][n]; it.Cut > committed.Cut && !own.Equal(&it) {
				return false
			}
		}
	}
	mark := h.machine.Core().Mark()
	for i := range positions {
		p := &positions[i]
		if p.Cut > mark.Cut || p.Floor > max(mark.Floor, committed.Rev) {
			return false
		}
		it := h.items[p.Descriptor.ID][p.Item]
		if p.Cut > committed.Cut && p.Item > 0 && (it.Cut != p.Cut || it.Upto != p.Upto || it.UptoTerm != p.UptoTerm || it.Last() != p.Revision) {
			return false
		}
	}
	return true
}

// newest is the highest revision that is known to have been assigned.
func (h *history) newest() mvcc.Revision {
	rev := h.machine.Core().Mark().Rev
	for _, items := range h.items {
		for _, it := range items {
			rev = max(rev, it.Last())
		}
	}
	return rev
}
