package region

import (
	"errors"
	"fmt"

	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
)

// In single-group mode, this group's log holds the placement machine's commands
// too, and every entry that is not silent is a cut of its own, made by each replica from the
// committed log through the Orderer. The rest of the replica does not notice.

// nextOwn is the committed entry that is to be ordered next; nil when there is none, or when pd
// orders.
func (a *applier) nextOwn() *entryInfo {
	if !a.in.own || a.in.head == len(a.in.window) || a.sweep != nil {
		return nil
	}
	e := &a.in.window[a.in.head]
	if e.silent || e.index > a.in.committed {
		return nil
	}
	return e
}

// orderOwn makes the item of the next entry, which is applied at once.
func (a *applier) orderOwn(e *entryInfo) error {
	stamp := e.fence
	if e.unstamped() {
		stamp = a.pos.Fence
	}

	it := a.cfg.Orderer.OrderCommitted(pdpb.Report{
		Region: a.id, Incarnation: a.in.desc.Incarnation,
		From: a.in.upto, Upto: e.index, UptoTerm: e.term, Cum: a.in.cum + e.count,
		Runs:  []pdpb.Run{{Index: e.index, Stamp: stamp, Cum: a.in.cum + e.count}},
		Facts: e.facts, // a prepare has no other participant, so this cut decides it
		// pd keeps no items for this group, so nothing needs a seal.
		Sealed: a.in.item,
	})
	if it.N != a.in.item+1 || it.Upto != e.index {
		return fmt.Errorf("%w: entry %d was ordered as item %d up to %d", ErrDiverged, e.index, it.N, it.Upto)
	}
	return a.in.AddItem(&it)
}

// metaWrite is a command of the placement machine that waits for its place in the log.
type metaWrite struct {
	payload []byte
	done    func(error)
}

// size is what a command counts for in the queue.
func (m *metaWrite) size() int { return 64 + len(m.payload) }

// ProposeMeta puts a command of the placement machine into the log. done is called once, after
// MetaMachine.ApplyMeta and once its effects are visible, or with a *regionpb.Error. Any
// goroutine. The queue is bounded together with that of writes.
func (r *Replica) ProposeMeta(payload []byte, done func(error)) {
	if !r.reader.status().own {
		done(regionpb.ErrorOf(regionpb.NotLeader)) // pd leads the order since the conversion
		return
	}
	r.mailbox.addMeta(&metaWrite{payload: payload, done: done})
}

// proposeMeta proposes the first waiting command; false when raft dropped it.
func (ld *leader) proposeMeta(h raftstore.Handle) bool {
	m := ld.metas[0]
	index, term, err := h.Propose(regionpb.EncodeMeta(m.payload))
	if err != nil {
		if !errors.Is(err, raftstore.ErrDropped) {
			ld.err = fmt.Errorf("proposing: %w", err)
		}
		return false
	}
	ld.metas[0] = nil
	ld.metas = ld.metas[1:]
	ld.dequeued(1, m.size())
	ld.inflight.push(&proposal{index: index, term: term, meta: m, bytes: len(m.payload) + 64})
	return true
}
