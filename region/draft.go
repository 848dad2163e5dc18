package region

import (
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
)

// lockedMax bounds the writes that one draft passes over because of locks. When it is reached, everything behind them
// waits too.
const lockedMax = 1024

// A draft is the entry that a leader is building from its queue. Each queued write ends up in exactly one of taken,
// refused and waiting.
type draft struct {
	r        *Replica
	proposal *proposal
	entry    regionpb.Entry
	bytes    int // of the entry's commands

	taken   []*Write
	refused []refusedWrite
	waiting []*Write // in the queue's order

	blocked keySet   // keys of the writes that wait for a revision (E4)
	locked  int      // writes that wait for a lock
	wantCut pdpb.Cut // the newest cut that a write waits for
}

type refusedWrite struct {
	write *Write
	err   *regionpb.Error
}

func newDraft(r *Replica, index uint64) draft {
	most := min(len(r.queue), r.lim.EntryCommandsMax)
	return draft{
		r:        r,
		proposal: &proposal{index: index, term: r.role.Term, cmds: make([]*command, 0, most)},
		entry:    regionpb.Entry{Term: r.role.Term, Index: index, Fence: r.fence, Commands: make([]regionpb.Command, 0, most)},
		taken:    make([]*Write, 0, most),
	}
}

// fill goes through the queue until a write has to wait with all those behind it.
func (d *draft) fill() error {
	queue := d.r.queue
	for i, w := range queue {
		handled, err := d.handle(w)
		if err != nil {
			return err
		}
		if !handled {
			d.waiting = append(d.waiting, queue[i:]...)
			break
		}
	}
	return nil
}

func (d *draft) full() bool {
	return len(d.taken) >= d.r.lim.EntryCommandsMax || d.bytes >= d.r.lim.EntryBytesMax || d.blocked.full()
}

// handle takes, refuses or postpones a write. It returns false if no later write may overtake this one.
func (d *draft) handle(w *Write) (bool, error) {
	r := d.r
	switch {
	case d.full() || w.Import != nil:
		return false, nil
	case w.abandoned():
		d.refuse(w, regionpb.ErrorOf(regionpb.Abandoned))
	case w.Fence < r.fence && !r.cfg.Mutants.NoFenceCheck:
		d.refuse(w, regionpb.ErrorOf(regionpb.FenceRaised))
	case r.blocked(w):
		d.locked++
		if d.locked >= lockedMax {
			return false, nil
		}
		d.waiting = append(d.waiting, w)
	case w.Cut > r.through || d.blocked.touches(w.Txn):
		d.wantCut = max(d.wantCut, w.Cut)
		d.waiting = append(d.waiting, w)
	case w.long:
		d.refuse(w, regionpb.ErrorOf(regionpb.Large))
	default:
		return d.evaluate(w)
	}
	return true, nil
}

// evaluate is handle for a write that nothing keeps waiting.
func (d *draft) evaluate(w *Write) (bool, error) {
	r := d.r
	c := &command{reply: w.Reply, trace: w.Trace, ifWrites: w.IfWrites}
	undo, fresh := r.ov.mark(), r.ev.left == r.lim.TurnKeysMax
	v, err := r.evaluate(c, w)
	switch {
	case err != nil:
		return false, err
	case v == exhausted:
		r.ov.rollback(undo)
		w.long = fresh // it had all of the turn's keys; otherwise the next turn will tell
		return false, nil
	case v == undecided:
		r.ov.rollback(undo)
		d.awaitRevision(w)
	case v == outside:
		d.refuse(w, &regionpb.Error{Code: regionpb.EpochMismatch, Descriptor: new(r.pos.Descriptor)})
	case v == refusal:
		r.ov.rollback(undo)
		d.refuse(w, c.fault)
	case w.IfWrites && c.fault == nil && len(c.effects)+len(c.records) == 0:
		r.ov.rollback(undo)
		d.refuse(w, regionpb.ErrorOf(regionpb.WritesNothing))
	default:
		d.take(w, c)
	}
	return true, nil
}

func (d *draft) take(w *Write, c *command) {
	d.proposal.cmds = append(d.proposal.cmds, c)
	d.proposal.bytes += c.bytes + 256
	d.entry.Commands = append(d.entry.Commands, regionpb.Command{Effects: c.effects, Records: c.records})
	d.bytes += c.bytes
	d.taken = append(d.taken, w)
}

func (d *draft) refuse(w *Write, err *regionpb.Error) {
	d.refused = append(d.refused, refusedWrite{w, err})
}

// awaitRevision postpones a write that depends on a revision which is not assigned yet. Later writes to its keys wait
// behind it, or it could wait forever (E4).
func (d *draft) awaitRevision(w *Write) {
	d.blocked.add(w.Txn)
	d.waiting = append(d.waiting, w)
}

// propose appends the entry to the log, unless it is empty. If Raft drops it, its writes wait again.
func (d *draft) propose(h raftstore.Handle) bool {
	r := d.r
	if len(d.taken) == 0 {
		return false
	}
	d.entry.Seals = r.in.Seals(r.sealed+1, r.lim.SealsMax)
	if r.propose(h, d.proposal, &d.entry) {
		return true
	}
	// Nothing was built on its effects, and nothing may be (E1).
	r.ov.rollback(overlayMark{})
	d.waiting = append(d.taken, d.waiting...)
	d.taken = nil
	return false
}

// finish leaves the waiting writes in the queue, and then responds to the refused ones.
func (d *draft) finish() {
	bytes := 0
	for _, w := range d.taken {
		bytes += w.size
	}
	for _, f := range d.refused {
		bytes += f.write.size
	}
	d.r.queue = d.waiting
	d.r.leftQueue(len(d.taken)+len(d.refused), bytes)
	for _, f := range d.refused {
		f.write.Reply(nil, f.err)
	}
}
