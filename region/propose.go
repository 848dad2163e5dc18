package region

import (
	"errors"
	"fmt"
	"slices"

	"braid/internal/scratch"
	"braid/internal/stage"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
)

// proposeQueue evaluates queued requests into entries and proposes them, as far as limits allow.
// It returns true when it stopped at its budget.
func (ld *leader) proposeQueue(h raftstore.Handle) (again bool, err error) {
	for len(ld.metas) > 0 && !ld.full() {
		if !ld.proposeMeta(h) {
			return false, nil
		}
	}
	ld.ev.left = ld.lim.TurnKeysMax
	for n := 0; len(ld.queue) > 0 && !ld.full() && !ld.gathering(); n++ {
		if ld.pacer.Holds(h.LastIndex(), ld.clock-ld.queue[0].since) {
			break
		}
		if n == ld.lim.ProposalsMax {
			return true, nil
		}
		proposed, err := ld.proposeEntry(h)
		if err != nil {
			return false, err
		}
		if ld.ev.over {
			return true, nil
		}
		if !proposed {
			return false, nil
		}
	}
	return false, nil
}

// gatherTicksMax bounds the wait for a larger entry. On a slow network it would otherwise double a write's latency.
const gatherTicksMax = 2

// crowdedCommands in an entry are a load under which fewer entries matter more than a round of latency. Gathering only
// until the commit doubles the entries of a saturated cluster, for up to a tenth more CPU.
const crowdedCommands = 16

// gathering reports whether the queue should wait, so that later writes can share its entry. It waits until the earlier
// commands are committed, or applied if they are many, unless it fills an entry already. Either event calls Work again,
// and so does a loss of leadership. It does not wait for prepares or for commands of the placement machine, since a
// steady stream of those would never end.
func (ld *leader) gathering() bool {
	awaited := func(p *proposal) bool {
		return len(p.cmds) > 0 && len(p.prepares) == 0 && (p.index > ld.log.Committed() || len(p.cmds) >= crowdedCommands)
	}
	if len(ld.queue) >= ld.lim.PipelineCommandsMin || ld.clock-ld.queue[0].since >= gatherTicksMax ||
		!slices.ContainsFunc(ld.inflight.list, awaited) {
		return false
	}
	size := 0
	for _, w := range ld.queue {
		size += w.size
	}
	return size < ld.lim.EntryBytesMax
}

// crowdedLocks times PipelinePreparesMax holders of locks are a load under which most prepares wait anyway. Letting the
// others pass would make half as many entries again.
const crowdedLocks = 4

// gatheringPrepares is gathering for prepares. They hold locks, so they do not wait while another attempt may wait for
// them. They wait only for a commit: waiting for the order would spread a transaction's prepares over several cuts,
// and every position written meanwhile repeats their effects.
func (ld *leader) gatheringPrepares(list []*Prepare) bool {
	if len(list) >= ld.lim.PipelineCommandsMin || ld.locks.contended() {
		return false
	}
	inflight, size := 0, 0
	for _, p := range ld.inflight.list {
		if p.index > ld.log.Committed() {
			inflight += len(p.prepares)
		}
	}
	crowded := len(ld.locks.held) >= crowdedLocks*ld.lim.PipelinePreparesMax
	if inflight == 0 || inflight <= ld.lim.PipelinePreparesMax && !crowded {
		return false
	}
	for _, p := range list {
		for i := range p.Request.Effects {
			size += p.Request.Effects[i].Size()
		}
	}
	return size < ld.lim.EntryBytesMax
}

// askMarkTicks is when a mark that has not come is asked for again.
const askMarkTicks = 20

// askMark asks the stream once for a mark that a waiting write needs (C5). A mark does not wake the group by itself.
func (ld *leader) askMark(cut pdpb.Cut) {
	if ld.log.OrdersItself() || cut <= max(ld.applied.resolved().Cut, ld.asked) {
		return
	}
	ld.asked, ld.askedAge = cut, 0
	ld.cfg.Order.WaitMarkFunc(ld.id, cut, func(error) { ld.cfg.Wake() })
}

// full reports whether the limits on proposals are reached, so that the queue must wait for the applier.
func (ld *leader) full() bool {
	return len(ld.inflight.list) >= ld.lim.InflightEntriesMax || ld.inflight.bytes >= ld.lim.InflightBytesMax
}

// proposeEntry evaluates requests into one entry and proposes it in the same step (E1). It
// returns false when nothing could be proposed now.
func (ld *leader) proposeEntry(h raftstore.Handle) (bool, error) {
	if ld.queue[0].Import != nil {
		return ld.proposeImport(h), nil
	}
	ld.beginEvaluation()
	ld.ev.over = false
	d := newDraft(ld, h.LastIndex()+1)
	if err := d.fill(); err != nil {
		return false, fmt.Errorf("evaluating: %w", err)
	}
	ld.askMark(d.wantCut)
	ld.counters.deferred += uint64(d.blocked.len())
	proposed := d.propose(h)
	d.finish()
	return proposed, nil
}

// abandoned reports whether the client has stopped waiting.
func (w *Write) abandoned() bool {
	select {
	case <-w.Done:
		return true
	default:
		return false
	}
}

// beginEvaluation points the evaluator at the current applied state and the overlay.
func (ld *leader) beginEvaluation() {
	pos, mark := ld.pos(), ld.applied.resolved()
	ld.ev.begin(ld.cfg.Engine, ld.ov, pos.Descriptor.Span, mark.Rev, max(mark.Floor, pos.Floor))
}

// propose appends an entry to the log, at the index and term in its header. It returns false if Raft dropped it.
func (ld *leader) propose(h raftstore.Handle, p *proposal, e *regionpb.Entry) bool {
	data := e.Encode()
	defer scratch.Put(&data)
	index, term, err := h.Propose(data)
	if err != nil {
		if !errors.Is(err, raftstore.ErrDropped) {
			ld.err = fmt.Errorf("proposing: %w", err)
		}
		return false
	}
	if index != e.Index || term != e.Term {
		ld.err = fmt.Errorf("%w: an entry meant for %d/%d was put at %d/%d", ErrDiverged, e.Index, e.Term, index, term)
		return false
	}
	if len(e.Seals) > 0 {
		ld.sealed = e.Seals[len(e.Seals)-1].N
	}
	if len(p.cmds)+len(p.prepares) > 0 || p.split != nil {
		ld.ov.commit(index)
		ld.inflight.push(p)
		p.enter(stage.RaftCommit)
		ld.idleTicks = 0
		ld.counters.evaluated += uint64(len(p.cmds))
		ld.counters.proposed++
	}
	return true
}

// sealIdle seals the applied items once the leader has been idle for a moment. Entries that only seal are not ordered,
// so they cause no further items, and the cluster comes to rest (B2).
func (ld *leader) sealIdle(h raftstore.Handle) {
	if ld.log.OrdersItself() {
		return // pd keeps no items for it
	}
	for ld.idleTicks >= ld.lim.SealDelayTicks && ld.sealed < ld.pos().Item {
		p := &proposal{index: h.LastIndex() + 1, term: ld.role.Term}
		e := regionpb.Entry{Term: p.term, Index: p.index, Fence: ld.fence(), Seals: ld.nextSeals()}
		if len(e.Seals) == 0 || !ld.propose(h, p, &e) {
			return
		}
		ld.counters.seals++
	}
}

// refuseQueue refuses the waiting writes and commands of the placement machine.
func (ld *leader) refuseQueue(err *regionpb.Error) {
	queue, metas, sizes := ld.queue, ld.metas, 0
	ld.queue, ld.metas = nil, nil
	for _, w := range queue {
		sizes += w.size
	}
	for _, m := range metas {
		sizes += m.size()
	}
	ld.dequeued(len(queue)+len(metas), sizes)
	for _, w := range queue {
		w.Reply(nil, err)
	}
	for _, m := range metas {
		m.done(err)
	}
}
