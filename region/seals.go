package region

import (
	"fmt"

	"braid/raftstore"
	"braid/region/regionpb"
)

// sealReloadBytes bounds one read of the log for dropped seals.
const sealReloadBytes = 1 << 20

// droppedSeal returns the index of the entry that seals the next item, if that item was dropped.
func (in *Intake) droppedSeal() (index uint64, ok bool) {
	next := in.item + 1
	if next > in.dropped {
		return 0, false
	}
	if _, held := in.items[next]; held {
		return 0, false
	}
	for i := in.head; i < len(in.window); i++ {
		if e := &in.window[i]; e.sealMax >= next {
			return e.index, true
		}
	}
	in.dropped = 0 // another leader replaced the entry
	return 0, false
}

// reloadSeals reads the next items from the log if they did not fit when their seals were
// appended. pd forgets sealed items, so the log may hold the only copy (O4).
func (a *applier) reloadSeals(h raftstore.Handle) error {
	if h == nil {
		return nil // a detached apply cannot read the log; Work follows it
	}
	from, ok := a.in.droppedSeal()
	if !ok {
		return nil
	}
	entries, err := h.Entries(from, a.in.Last()+1, sealReloadBytes)
	if err != nil {
		return fmt.Errorf("reading seals from entry %d: %w", from, err)
	}
	for _, e := range entries {
		info := a.in.at(e.GetIndex())
		if info.term != e.GetTerm() {
			return fmt.Errorf("%w: the log changed under entry %d", ErrDiverged, info.index)
		}
		if info.sealMax == 0 {
			continue
		}
		s, err := regionpb.Peek(e.GetData())
		if err != nil {
			return fmt.Errorf("entry %d: %w", info.index, err)
		}
		for i := range s.Seals {
			if err := a.in.AddItem(&s.Seals[i]); err != nil {
				return err
			}
		}
		if !a.in.fits(info.sealMax + 1) {
			break
		}
	}
	return nil
}
