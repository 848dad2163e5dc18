package engine

import (
	"sync"

	"braid/mvcc"
)

// slotRevisions is how many revisions usedSlots remembers. The regions of a store are seldom further apart.
const slotRevisions = 16 << 10

// usedSlots remembers which slots of the revision index recent batches have used. Regions apply their revisions
// independently, so most batches are below the store's newest revision. Without this they would look up each slot (R1).
type usedSlots struct {
	mu sync.Mutex
	// unknownThrough is the newest revision of the slots that no batch of this process has written.
	unknownThrough mvcc.Revision
	// revisions has the newest revision with each remainder.
	revisions [slotRevisions]revisionSlots
}

type revisionSlots struct {
	rev     mvcc.Revision
	highest int64
	low     uint64 // a bit for each of the first 64
}

// claim notes the slots of a batch, and reports whether all were certainly free.
func (u *usedSlots) claim(b *batch) (free bool, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	free = true
	err = b.eachSlot(func(slot, _ []byte) error {
		rev, sub, err := decodeIndexKey(slot)
		if err != nil {
			return err
		}
		unused := u.revisions[uint64(rev)%slotRevisions].use(rev, sub)
		free = free && unused && rev > u.unknownThrough
		return nil
	})
	return free, err
}

// use notes a slot, and reports whether it has certainly not been noted before.
func (r *revisionSlots) use(rev mvcc.Revision, sub int64) (unused bool) {
	if rev < r.rev {
		return false
	}
	if rev > r.rev {
		*r = revisionSlots{rev: rev, highest: -1}
	}
	bit := uint64(1) << uint64(sub) // 0 from 64 on
	unused = sub > r.highest || bit&^r.low != 0
	r.highest, r.low = max(r.highest, sub), r.low|bit
	return unused
}

// foreignSlots announces slots through a revision that no batch of this process writes: those on disk at the start, and
// those of an ingest, before they are visible.
func (e *Engine) foreignSlots(through int64) {
	raise(&e.maxMod, through)
	e.slots.mu.Lock()
	defer e.slots.mu.Unlock()
	e.slots.unknownThrough = max(e.slots.unknownThrough, mvcc.Revision(through))
}
