package region

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
	"braid/router/stage"
)

// lead is what only a leader does: evaluate what is queued and propose it, and seal.
func (r *Replica) lead(h raftstore.Handle, ticks int) (again bool, err error) {
	if !r.mayEvaluate(h) {
		return false, nil
	}
	if r.askedAge += ticks; r.askedAge > askMarkTicks {
		r.asked = 0
	}
	r.leadLeases()
	r.serveTxns(h, ticks)
	if !r.awaitsCut(h) {
		again, err = r.proposeQueue(h)
	}
	if err != nil {
		return false, err
	}
	r.idle += ticks
	r.sealIdle(h)
	return again, nil
}

// mayEvaluate is E2: a leader evaluates on nothing but applied state and its own overlay, so
// everything before its term must be applied.
func (r *Replica) mayEvaluate(h raftstore.Handle) bool {
	if !r.role.Leading {
		return false
	}
	if open, ok := h.Leading(); !ok || open != r.role.Open || h.Term() != r.role.Term {
		return false // the role has changed; Update will say so
	}
	return r.pos.Index >= r.role.Open || r.cfg.Mutants.EvalEarly
}

// proposeQueue evaluates queued requests into entries and proposes them, as far as limits allow.
// It returns true when it stopped at its budget.
func (r *Replica) proposeQueue(h raftstore.Handle) (again bool, err error) {
	for len(r.metas) > 0 && !r.full() {
		if !r.proposeMeta(h) {
			return false, nil
		}
	}
	r.ev.left = r.lim.TurnKeysMax
	for n := 0; len(r.queue) > 0 && !r.full() && !r.gathering() && r.held == nil; n++ {
		if r.pacer.Holds(h.LastIndex(), r.clock-r.queue[0].since) {
			break
		}
		if n == r.lim.ProposalsMax {
			return true, nil
		}
		proposed, err := r.proposeEntry(h)
		if err != nil {
			return false, err
		}
		if r.ev.over {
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

// gathering says that what is queued waits until the commands before it are committed, or applied if they are many,
// to go together with what comes meanwhile, unless it fills an entry already. That, or the loss of leadership, calls
// Work again. Prepares and what placement orders do not count: they are proposed separately, and while one
// follows another none of them is the last.
func (r *Replica) gathering() bool {
	awaited := func(p *proposal) bool {
		return len(p.cmds) > 0 && len(p.prepares) == 0 && (p.index > r.in.committed || len(p.cmds) >= crowdedCommands)
	}
	if len(r.queue) >= r.lim.PipelineCommandsMin || r.clock-r.queue[0].since >= gatherTicksMax ||
		!slices.ContainsFunc(r.inflight.list, awaited) {
		return false
	}
	size := 0
	for _, w := range r.queue {
		size += w.size
	}
	return size < r.lim.EntryBytesMax
}

// gatheringPrepares is gathering for prepares. They hold locks, so they do not wait while another attempt does.
// They wait only for a commit: waiting for the order would spread a transaction's prepares over several cuts, and
// every position written meanwhile repeats their effects.
func (r *Replica) gatheringPrepares(list []*Prepare) bool {
	if len(list) >= r.lim.PipelineCommandsMin || len(r.locks.waiting) > 0 {
		return false
	}
	inflight, size := 0, 0
	for _, p := range r.inflight.list {
		if p.index > r.in.committed {
			inflight += len(p.prepares)
		}
	}
	if inflight <= r.lim.PipelinePreparesMax {
		return false
	}
	for _, p := range list {
		for i := range p.Request.Effects {
			size += p.Request.Effects[i].Size()
		}
	}
	return size < r.lim.EntryBytesMax
}

// askMarkTicks is when a mark that has not come is asked for again.
const askMarkTicks = 20

// askMark asks the stream for a mark that a waiting write needs (C5), once, and to be woken by
// it: marks alone wake nobody.
func (r *Replica) askMark(cut pdpb.Cut) {
	if r.in.own || cut <= max(r.through, r.asked) {
		return
	}
	r.asked, r.askedAge = cut, 0
	r.cfg.Order.WaitMarkFunc(r.id, cut, func(error) { r.cfg.Wake() })
}

// full says that nothing more may be in flight; what is queued waits for apply.
func (r *Replica) full() bool {
	return len(r.inflight.list) >= r.lim.InflightEntriesMax || r.inflight.bytes >= r.lim.InflightBytesMax
}

// proposeEntry evaluates requests into one entry and proposes it in the same step (E1). It
// returns false when nothing could be proposed now.
func (r *Replica) proposeEntry(h raftstore.Handle) (bool, error) {
	if r.queue[0].Import != nil {
		return r.proposeImport(h), nil
	}
	r.beginEvaluation()
	r.ev.over = false
	d := newDraft(r, h.LastIndex()+1)
	if err := d.fill(); err != nil {
		return false, fmt.Errorf("evaluating: %w", err)
	}
	r.askMark(d.wantCut)
	if n := d.blocked.len(); n > 0 {
		r.count(func(s *Stats) { s.Deferred += uint64(n) })
	}
	proposed := d.propose(h)
	d.finish()
	return proposed, nil
}

// abandoned says that nobody waits for the answer any more.
func (w *Write) abandoned() bool {
	select {
	case <-w.Done:
		return true
	default:
		return false
	}
}

// beginEvaluation makes the evaluator look at what is applied and in flight now.
func (r *Replica) beginEvaluation() {
	r.ev.begin(r.cfg.Engine, r.ov, r.pos.Descriptor.Span, r.v, max(r.floor, r.pos.Floor))
}

// propose appends an entry to the log, at the place that its header says. It returns false when
// raft dropped it.
func (r *Replica) propose(h raftstore.Handle, p *proposal, e *regionpb.Entry) bool {
	data := e.Encode()
	if r.cfg.Mutants.Forward {
		r.ov.commit(p.index)
		if len(e.Seals) > 0 {
			r.sealed = e.Seals[len(e.Seals)-1].N
		}
		r.held = &heldProposal{p: p, data: data}
		r.cfg.Wake()
		return true
	}
	index, term, err := h.Propose(data)
	if err != nil {
		if !errors.Is(err, raftstore.ErrDropped) {
			r.fail(fmt.Errorf("proposing: %w", err))
		}
		return false
	}
	if index != e.Index || term != e.Term {
		r.fail(fmt.Errorf("%w: an entry meant for %d/%d was put at %d/%d", ErrDiverged, e.Index, e.Term, index, term))
		return false
	}
	if len(e.Seals) > 0 {
		r.sealed = e.Seals[len(e.Seals)-1].N
	}
	if len(p.cmds)+len(p.prepares) > 0 || p.split != nil {
		r.ov.commit(index)
		r.inflight.push(p)
		p.enter(stage.RaftCommit)
		r.idle = 0
		r.count(func(s *Stats) { s.Evaluated += uint64(len(p.cmds)); s.Proposed++ })
	}
	return true
}

// sealIdle lets an idle leader seal what it has applied, after a short delay, in entries that
// are silent: sealing them makes nothing new to seal (B2).
func (r *Replica) sealIdle(h raftstore.Handle) {
	if r.in.own {
		// A single-group store orders its own log; there is nobody who keeps items for it.
		return
	}
	for r.held == nil && r.idle >= r.lim.SealDelayTicks && r.sealed < r.pos.Item {
		p := &proposal{index: h.LastIndex() + 1, term: r.role.Term}
		e := regionpb.Entry{Term: p.term, Index: p.index, Fence: r.fence, Seals: r.in.Seals(r.sealed+1, r.lim.SealsMax)}
		if len(e.Seals) == 0 || !r.propose(h, p, &e) {
			return
		}
		r.count(func(s *Stats) { s.Seals++ })
	}
}

// heldProposal is the Forward mutant's: evaluated now, proposed later.
type heldProposal struct {
	p    *proposal
	data []byte
}

func (r *Replica) proposeHeld(h raftstore.Handle) {
	if r.held == nil {
		return
	}
	held := r.held
	r.held = nil
	index, term, err := h.Propose(held.data)
	if err != nil {
		held.p.fail(regionpb.ErrorOf(regionpb.Unknown))
		r.sealed = r.in.SealedInLog()
		return
	}
	held.p.index, held.p.term = index, term
	if len(held.p.cmds) > 0 || held.p.split != nil {
		r.inflight.push(held.p)
	}
}

// refuseQueue answers everything that was not proposed.
func (r *Replica) refuseQueue(err *regionpb.Error) {
	queue, metas, sizes := r.queue, r.metas, 0
	r.queue, r.metas = nil, nil
	for _, w := range queue {
		sizes += w.size
	}
	for _, m := range metas {
		sizes += m.size()
	}
	r.leftQueue(len(queue)+len(metas), sizes)
	for _, w := range queue {
		w.Reply(nil, err)
	}
	for _, m := range metas {
		m.done(err)
	}
}

// leftQueue gives room for new requests.
func (r *Replica) leftQueue(n, bytes int) {
	if n == 0 {
		return
	}
	r.mu.Lock()
	r.mu.queueCount -= n
	r.mu.queueBytes -= bytes
	r.mu.Unlock()
}

func (r *Replica) count(f func(*Stats)) {
	r.mu.Lock()
	f(&r.mu.stats)
	r.mu.Unlock()
}

// writeSize is what a request counts for in the queue.
func writeSize(w *Write) int {
	if w.Import != nil {
		return 64 + w.Import.Size()
	}
	return 64 + proto.Size(w.Txn)
}

// raiseFloors writes removal floors into the position (C1): the batch that holds it is before
// any deletion in the engine's order, so no crash keeps a deletion and loses the floor.
func (r *Replica) raiseFloors(reqs []*floorRequest) error {
	if len(reqs) == 0 {
		return nil
	}
	r.lookAtMark()
	want := r.pos.Floor
	for _, q := range reqs {
		// Not above what this replica is complete through: a version applied later would not be
		// seen by a removal that has already passed its revision (B13).
		want = max(want, min(q.rev, r.v))
	}
	if want > r.pos.Floor {
		r.pos.Floor = want
		batch := r.cfg.Engine.NewBatch()
		err := r.writePosition(batch)
		if cerr := batch.Close(); err == nil {
			err = cerr
		}
		if err != nil {
			return err
		}
		r.publishApplied()
	}
	for _, q := range reqs {
		q.done <- min(q.rev, r.pos.Floor)
	}
	return nil
}

type floorRequest struct {
	rev  mvcc.Revision
	done chan mvcc.Revision // buffered
}
