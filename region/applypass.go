package region

import (
	"fmt"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
)

// apply writes what has its number into the engine: items in order, each whole, several to a batch. It returns true
// when it stopped at its budget rather than for want of items. What would take long is left to be applied beside the
// group, where h is nil (detach.go).
func (r *Replica) apply(h raftstore.Handle) (again bool, err error) {
	if r.sweep.running() {
		return false, nil
	}
	startIndex, startItem := r.in.Index(), r.in.Item()
	p := applyPass{r: r, h: h, stalled: h != nil && r.stalled()}
	defer func() {
		closeErr := p.close()
		if err == nil {
			err = closeErr
		}
	}()
	state := passContinues
	for state == passContinues && err == nil {
		state, err = p.step()
	}
	if err != nil || state == passDetached {
		return false, err
	}
	if r.in.Index() == startIndex && r.in.Item() == startItem {
		return r.sweep != nil, nil
	}
	err = p.commit()
	if err != nil {
		return false, err
	}
	return state == passYields, nil
}

// applyPass is one call of apply, which fills one batch.
type applyPass struct {
	r       *Replica
	h       raftstore.Handle // nil beside the group
	stalled bool             // the engine would block the group's worker

	batch mvcc.Batch // nil until the first item
	bytes int        // of its items
	swept bool       // its last item has ended a sweep
}

// passState says how a pass goes on after a step.
type passState int

const (
	passContinues  passState = iota
	passLacksItems           // everything that has a number is in the batch
	passYields               // the next item needs a batch of its own
	passDetached             // the next item is applied beside the group
)

// step adds the next item to the batch, if it belongs there.
func (p *applyPass) step() (passState, error) {
	r := p.r
	r.in.silentAhead()
	state, err := p.orderOwnEntry()
	if err != nil || state != passContinues {
		return state, err
	}
	err = r.reloadSeals(p.h)
	if err != nil {
		return passYields, err
	}
	item, entries, err := r.in.Next()
	if err != nil || item == nil {
		return passLacksItems, err
	}
	size := r.sizeOf(item, entries)
	state, err = p.admit(item, entries, size)
	if err != nil || state != passContinues {
		return state, err
	}
	err = p.add(item, entries, size)
	if err != nil {
		return passYields, err
	}
	return p.afterItem(), nil
}

// orderOwnEntry numbers the next entry of a group that orders its own, as in single-group mode. That must wait until the
// entry is certain to be applied next. The orderer's state is written with the position and its mark is shown to
// readers, so it must never be ahead of what is applied (D1, I4).
func (p *applyPass) orderOwnEntry() (passState, error) {
	r := p.r
	e := r.nextOwn()
	if e == nil {
		return passContinues, nil
	}
	entries := r.in.window[r.in.head : r.in.head+1]
	switch {
	case p.full(entries, e.size), e.bulk && p.batch != nil:
		return passYields, nil
	case p.batch == nil && p.wouldBlock(entries, e.size):
		return passDetached, r.detachApply(p.h, entries)
	}
	return passContinues, r.orderOwn(e)
}

// admit decides whether an item joins the batch. One with bulk changes begins a sweep first, and a slow one is detached.
func (p *applyPass) admit(item *pdpb.Item, entries []entryInfo, size int) (passState, error) {
	r := p.r
	if p.full(entries, size) {
		return passYields, nil
	}
	if r.sweep == nil {
		sweep, commits, err := r.bulkCommits(p.h, item, entries)
		if err != nil {
			return passYields, err
		}
		if sweep != nil && p.batch == nil {
			r.beginSweep(sweep, item, commits)
		}
		if sweep != nil {
			return passYields, nil
		}
	}
	// orderOwnEntry has decided that already for a group's own entry, unless a sweep came between.
	undecided := !r.in.own || r.sweep != nil
	if p.batch == nil && undecided && p.wouldBlock(entries, size) {
		return passDetached, r.detachApply(p.h, entries)
	}
	return passContinues, nil
}

// full reports whether entries belong into another batch. One that reads create revisions from the engine, or splits
// the region, needs what this batch holds to be visible first.
func (p *applyPass) full(entries []entryInfo, size int) bool {
	if p.bytes >= p.r.lim.ApplyBytesMax {
		return true
	}
	return p.batch != nil && (resolves(entries) || splits(entries) || p.r.leave(p.h, entries, size))
}

// wouldBlock reports whether applying entries would keep the group's worker from its heartbeats.
func (p *applyPass) wouldBlock(entries []entryInfo, size int) bool {
	return p.stalled || p.r.leave(p.h, entries, size)
}

// add puts an item into the batch, and advances the position past it.
func (p *applyPass) add(item *pdpb.Item, entries []entryInfo, size int) error {
	r := p.r
	p.open()
	if !r.in.own {
		r.pos.Meta = nil // only a group that orders its own entries keeps the orderer's state (V3)
	}
	err := r.applyItem(p.h, p.batch, item, entries)
	if err != nil {
		return err
	}
	p.bytes += size
	r.in.Applied(item)
	r.locks.ended++ // a slow worker has yet to count the ticks for which these entries were in flight
	r.pos.Item, r.pos.Cut, r.pos.Cum = item.N, item.Cut, item.Cum
	r.pos.Upto, r.pos.UptoTerm = item.Upto, item.UptoTerm
	r.pos.Revision = max(r.pos.Revision, item.Last())
	r.pos.Fence = max(r.pos.Fence, item.Fence)
	return nil
}

// afterItem ends the batch after an item that changes what the replica is.
func (p *applyPass) afterItem() passState {
	r := p.r
	switch {
	case r.sweep != nil:
		r.sweep.reportEmptied(r.cfg.Observer.Emptied)
		r.sweep, r.pos.Sweep = nil, nil
		p.swept = true
	case r.in.own && r.converted():
		r.convert()
	case r.born != nil:
		// After a split, the next revisions say nothing of the keys that are now the other region's.
	default:
		return passContinues
	}
	return passYields
}

// commit makes the batch and the position visible together, and then tells those who wait.
func (p *applyPass) commit() error {
	r := p.r
	r.pos.Index, r.pos.Term, r.pos.Sealed = r.in.index, r.in.term, r.in.sealed
	p.open() // entries that need no item advance the position too
	err := r.writePosition(p.batch)
	if err != nil {
		return err
	}
	swept := p.swept || r.unannounced
	r.unannounced = false
	if swept && r.cfg.Observer.Swept != nil && !r.cfg.Mutants.SweepUnannounced {
		r.events = nil
		r.cfg.Observer.Swept(&r.pos)
	}
	r.applied(p.h)
	return nil
}

func (p *applyPass) open() {
	if p.batch == nil {
		p.batch = p.r.cfg.Engine.NewBatch()
	}
}

func (p *applyPass) close() error {
	if p.batch == nil {
		return nil
	}
	err := p.batch.Close()
	if err != nil {
		return fmt.Errorf("closing a batch: %w", err)
	}
	return nil
}
