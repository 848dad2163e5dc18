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
	ld       *leader
	resolved pdpb.Mark // of the applier, which does not run meanwhile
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

func newDraft(ld *leader, index uint64) draft {
	mark, most := ld.applied.resolved(), min(len(ld.queue), ld.lim.EntryCommandsMax)
	return draft{
		ld:       ld,
		resolved: mark,
		proposal: &proposal{index: index, term: ld.role.Term, cmds: make([]*command, 0, most)},
		entry:    regionpb.Entry{Term: ld.role.Term, Index: index, Fence: mark.Fence, Commands: make([]regionpb.Command, 0, most)},
		taken:    make([]*Write, 0, most),
	}
}

// fill goes through the queue until a write has to wait with all those behind it.
func (d *draft) fill() error {
	queue := d.ld.queue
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
	return len(d.taken) >= d.ld.lim.EntryCommandsMax || d.bytes >= d.ld.lim.EntryBytesMax || d.blocked.full()
}

// handle takes, refuses or postpones a write. It returns false if no later write may overtake this one.
func (d *draft) handle(w *Write) (bool, error) {
	ld := d.ld
	switch {
	case d.full() || w.Import != nil:
		return false, nil
	case w.abandoned():
		d.refuse(w, regionpb.ErrorOf(regionpb.Abandoned))
	case w.Fence < d.resolved.Fence:
		d.refuse(w, regionpb.ErrorOf(regionpb.FenceRaised))
	case ld.blocked(w):
		d.locked++
		if d.locked >= lockedMax {
			return false, nil
		}
		d.waiting = append(d.waiting, w)
	case w.Cut > d.resolved.Cut || d.blocked.touches(w.Txn):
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
	ld := d.ld
	c := &command{reply: w.Reply, trace: w.Trace, ifWrites: w.IfWrites}
	undo, fresh := ld.ov.mark(), ld.ev.left == ld.lim.TurnKeysMax
	v, err := ld.evaluate(c, w)
	switch {
	case err != nil:
		return false, err
	case v == exhausted:
		ld.ov.rollback(undo)
		w.long = fresh // it had all of the turn's keys; otherwise the next turn will tell
		return false, nil
	case v == undecided:
		ld.ov.rollback(undo)
		d.awaitRevision(w)
	case v == outside:
		d.refuse(w, &regionpb.Error{Code: regionpb.EpochMismatch, Descriptor: new(ld.pos().Descriptor)})
	case v == refusal:
		ld.ov.rollback(undo)
		d.refuse(w, c.fault)
	case w.IfWrites && c.fault == nil && len(c.effects)+len(c.records) == 0:
		ld.ov.rollback(undo)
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
	ld := d.ld
	if len(d.taken) == 0 {
		return false
	}
	d.entry.Seals = ld.nextSeals()
	if ld.propose(h, d.proposal, &d.entry) {
		return true
	}
	// Nothing was built on its effects, and nothing may be (E1).
	ld.ov.rollback(overlayMark{})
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
	d.ld.queue = d.waiting
	d.ld.dequeued(len(d.taken)+len(d.refused), bytes)
	for _, f := range d.refused {
		f.write.Reply(nil, f.err)
	}
}

// evaluate runs one write into c, and refuses it if the result is too large.
func (ld *leader) evaluate(c *command, w *Write) (verdict, error) {
	ld.ev.leases.tokens, ld.ev.leases.missing = w.Tokens, false
	var v verdict
	var err error
	if w.Lease != nil {
		v, err = ld.ev.runLease(c, w.Lease)
	} else {
		ld.ev.ahead = w.ahead
		v, err = ld.ev.run(c, w.Txn)
		ld.ev.ahead = nil
	}
	if v == evaluated && err == nil && w.Txn != nil && c.bytes > w.size+ld.lim.BulkBytes {
		c.fault, v = regionpb.ErrorOf(regionpb.Large), refusal
	}
	if v == evaluated && err == nil && c.bytes > ld.lim.CommandBytesMax && c.changes() > ld.lim.CommandBytesMax {
		c.fault, v = regionpb.ErrorOf(regionpb.TooLarge), refusal
	}
	return v, err
}

// changes returns the command's size in its entry.
func (c *command) changes() (n int) {
	for i := range c.effects {
		n += c.effects[i].Size()
	}
	for i := range c.records {
		n += len(c.records[i].Key.At) + len(c.records[i].Value) + 16
	}
	return n
}
