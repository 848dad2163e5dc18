package region

import (
	"braid/pd/pdpb"
	"braid/raftstore"
)

// A worker that runs for longer than an election timeout costs its group the leadership. So a large item is applied
// outside the worker (raftstore.Handle.Detach), and so is any item while the engine blocks writers. The group does not
// call the replica meanwhile, so the detached function owns all that the worker owned.

func (a *applier) hasTask() bool { return a.task != nil }

// takeTask returns what this turn has left to be done outside the worker, or nil.
func (a *applier) takeTask() (task func() error) {
	task, a.task = a.task, nil
	return task
}

// stalled reports whether a write to the engine may block.
func (a *applier) stalled() bool { return a.cfg.Stalled != nil && a.cfg.Stalled() }

// mustLeave reports whether an item cannot be applied where apply is running: in the worker because it may take too long,
// and in a task, where h is nil, because its entries would have to be read from the log.
func (a *applier) mustLeave(h raftstore.Handle, entries []entryInfo, size int) bool {
	if h != nil {
		return size > a.lim.TurnBytesMax || splits(entries) // a split may have to look at very many leases
	}
	for i := range entries {
		if e := &entries[i]; e.data == nil && !e.silent {
			return true
		}
	}
	return false
}

// sizeOf is how much an item applies, in bytes.
func (a *applier) sizeOf(it *pdpb.Item, entries []entryInfo) (size int) {
	for i := range entries {
		size += entries[i].size
	}
	for i := range it.Decisions {
		if j, ok := a.prepared(it.Decisions[i].Attempt); ok {
			size += a.pos.Prepared[j].Size()
		}
	}
	return size
}

// detachApply leaves a task that applies the item of these entries, and the following ones whose payloads are in memory.
func (a *applier) detachApply(h raftstore.Handle, entries []entryInfo) error {
	for i := range entries {
		info := &entries[i]
		if info.silent {
			continue
		}
		data, err := a.payload(h, info)
		if err != nil {
			return err
		}
		a.in.keep(info, data)
	}
	a.task = func() error {
		_, err := a.apply(nil)
		return err
	}
	return nil
}
