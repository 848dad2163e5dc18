package region

import (
	"braid/pd/pdpb"
	"braid/raftstore"
)

// A worker that runs for longer than an election timeout costs its group the leadership. So a large item is applied
// outside the worker (raftstore.Handle.Detach), and so is any item while the engine blocks writers. The group does not
// call the replica meanwhile, so the detached function owns all that the worker owned.

// stalled says that whoever writes into the engine may have to wait.
func (r *Replica) stalled() bool { return r.cfg.Stalled != nil && r.cfg.Stalled() }

// leave says that an item may take too long to be applied in a turn.
func (r *Replica) leave(h raftstore.Handle, entries []entryInfo, size int) bool {
	if h != nil {
		return size > r.lim.TurnBytesMax || splits(entries) // which may have to look at very many leases
	}
	// Beside the group there is time, but the log cannot be read.
	for i := range entries {
		if e := &entries[i]; e.data == nil && !e.silent {
			return true
		}
	}
	return false
}

// sizeOf is how much an item applies, in bytes.
func (r *Replica) sizeOf(it *pdpb.Item, entries []entryInfo) (size int) {
	for i := range entries {
		size += entries[i].size
	}
	for i := range it.Decisions {
		if j, ok := r.prepared(it.Decisions[i].Attempt); ok {
			size += len(r.pos.Prepared[j].Encoded())
		}
	}
	return size
}

// detachApply leaves what can be applied to be applied beside the group: an item of these entries,
// and what follows it as far as its payloads are at hand.
func (r *Replica) detachApply(h raftstore.Handle, entries []entryInfo) error {
	for i := range entries {
		info := &entries[i]
		if info.silent {
			continue
		}
		data, err := r.payload(h, info)
		if err != nil {
			return err
		}
		r.in.keep(info, data)
	}
	r.detach = func() {
		if _, err := r.apply(nil); err != nil {
			r.fail(err)
		}
	}
	return nil
}

// giveBack leaves floors to the call of Work that comes when what was detached has ended.
func (r *Replica) giveBack(floors []*floorRequest) {
	if len(floors) == 0 {
		return
	}
	r.mu.Lock()
	r.mu.floors = append(floors, r.mu.floors...)
	r.mu.Unlock()
}
