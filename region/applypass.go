package region

import (
	"fmt"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
)

// apply writes what has its number into the engine: items in order, each whole, several to a batch. It returns true
// when it stopped at its budget rather than for want of items. What would take long is left to a task outside the
// worker, where h is nil (detach.go).
func (a *applier) apply(h raftstore.Handle) (again bool, err error) {
	if a.sweep.running() {
		return false, nil
	}
	startIndex, startItem := a.in.Index(), a.in.Item()
	p := applyPass{a: a, h: h, stalled: h != nil && a.stalled()}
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
	if a.in.Index() == startIndex && a.in.Item() == startItem {
		return a.sweep != nil, nil
	}
	err = p.commit()
	if err != nil {
		return false, err
	}
	return state == passYields, nil
}

// applyPass is one call of apply, which fills one batch.
type applyPass struct {
	a       *applier
	h       raftstore.Handle // nil outside the worker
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
	passDetached             // the next item is applied outside the worker
)

// step adds the next item to the batch, if it belongs there.
func (p *applyPass) step() (passState, error) {
	a := p.a
	a.in.silentAhead()
	state, err := p.orderOwnEntry()
	if err != nil || state != passContinues {
		return state, err
	}
	err = a.reloadSeals(p.h)
	if err != nil {
		return passYields, err
	}
	item, entries, err := a.in.Next()
	if err != nil || item == nil {
		return passLacksItems, err
	}
	size := a.sizeOf(item, entries)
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
	a := p.a
	e := a.nextOwn()
	if e == nil {
		return passContinues, nil
	}
	entries := a.in.window[a.in.head : a.in.head+1]
	switch {
	case p.full(entries, e.size), e.bulk && p.batch != nil:
		return passYields, nil
	case p.batch == nil && p.wouldBlock(entries, e.size):
		return passDetached, a.detachApply(p.h, entries)
	}
	return passContinues, a.orderOwn(e)
}

// admit decides whether an item joins the batch. One with bulk changes begins a sweep first, and a slow one is detached.
func (p *applyPass) admit(item *pdpb.Item, entries []entryInfo, size int) (passState, error) {
	a := p.a
	if p.full(entries, size) {
		return passYields, nil
	}
	if a.sweep == nil {
		sweep, commits, err := a.bulkCommits(p.h, item, entries)
		if err != nil {
			return passYields, err
		}
		if sweep != nil && p.batch == nil {
			a.beginSweep(sweep, item, commits)
		}
		if sweep != nil {
			return passYields, nil
		}
	}
	// orderOwnEntry has decided that already for a group's own entry, unless a sweep came between.
	undecided := !a.in.own || a.sweep != nil
	if p.batch == nil && undecided && p.wouldBlock(entries, size) {
		return passDetached, a.detachApply(p.h, entries)
	}
	return passContinues, nil
}

// full reports whether entries belong into another batch. One that reads create revisions from the engine, or splits
// the region, needs what this batch holds to be visible first.
func (p *applyPass) full(entries []entryInfo, size int) bool {
	if p.bytes >= p.a.lim.ApplyBytesMax {
		return true
	}
	return p.batch != nil && (resolves(entries) || splits(entries) || p.a.mustLeave(p.h, entries, size))
}

// wouldBlock reports whether applying entries would keep the group's worker from its heartbeats.
func (p *applyPass) wouldBlock(entries []entryInfo, size int) bool {
	return p.stalled || p.a.mustLeave(p.h, entries, size)
}

// add puts an item into the batch, and advances the position past it.
func (p *applyPass) add(item *pdpb.Item, entries []entryInfo, size int) error {
	a := p.a
	p.open()
	if !a.in.own {
		a.pos.Meta = nil // only a group that orders its own entries keeps the orderer's state (V3)
	}
	err := a.applyItem(p.h, p.batch, item, entries)
	if err != nil {
		return err
	}
	p.bytes += size
	a.in.Applied(item)
	a.listener.itemApplied()
	a.pos.Item, a.pos.Cut, a.pos.Cum = item.N, item.Cut, item.Cum
	a.pos.Upto, a.pos.UptoTerm = item.Upto, item.UptoTerm
	a.pos.Revision = max(a.pos.Revision, item.Last())
	a.pos.Fence = max(a.pos.Fence, item.Fence)
	return nil
}

// afterItem ends the batch after an item that changes what the replica is.
func (p *applyPass) afterItem() passState {
	a := p.a
	switch {
	case a.sweep != nil:
		a.sweep.reportEmptied(a.cfg.Observer.Emptied)
		a.sweep, a.pos.Sweep = nil, nil
		p.swept = true
	case a.in.own && a.converted():
		a.convert()
	case a.born != nil:
		// After a split, the next revisions say nothing of the keys that are now the other region's.
	default:
		return passContinues
	}
	return passYields
}

// commit makes the batch and the position visible together, and then tells those who wait.
func (p *applyPass) commit() error {
	a := p.a
	a.pos.Index, a.pos.Term, a.pos.Sealed = a.in.index, a.in.term, a.in.sealed
	p.open() // entries that need no item advance the position too
	err := a.writePosition(p.batch)
	if err != nil {
		return err
	}
	swept := p.swept || a.unannounced
	a.unannounced = false
	if swept && a.cfg.Observer.Swept != nil {
		a.events = nil
		a.cfg.Observer.Swept(&a.pos)
	}
	a.applied(p.h)
	return nil
}

func (p *applyPass) open() {
	if p.batch == nil {
		p.batch = p.a.cfg.Engine.NewBatch()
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
