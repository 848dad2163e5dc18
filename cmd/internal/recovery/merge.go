package recovery

import (
	"fmt"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
)

// created reports whether a region is known to exist or to have existed.
func (h *history) created(id pdpb.RegionID) bool {
	_, listed := h.machine.Region(id)
	return listed || len(h.items[id]) > 0
}

// completeMerge replaces the i-th replica and an earlier one by a new last one, if they are frozen for a merge that
// committed (M6). The member may have stopped before it heard of that.
func (s *survivor) completeMerge(i int, h *history) (merged bool, err error) {
	attempt := region.Frozen(&s.positions[i])
	if attempt == 0 || !h.created(pdpb.RegionID(attempt)) {
		return false, nil
	}
	frozen := func(p region.Position) bool { return region.Frozen(&p) == attempt }
	j := slices.IndexFunc(s.positions[:i], frozen)
	if j < 0 {
		return false, nil
	}
	left, right := &s.positions[j], &s.positions[i]
	if right.Descriptor.Precedes(&left.Descriptor) {
		left, right = right, left
	}
	batch := s.state.NewBatch()
	defer batch.Close()
	pos, err := region.Merge(s.state, batch, left, right)
	if err == nil {
		err = batch.Commit()
	}
	if err != nil {
		return false, &replicaError{s, mvcc.Span{Start: left.Descriptor.Span.Start, End: right.Descriptor.Span.End},
			fmt.Errorf("failed to complete the merge into region %d of %s: %w", attempt, s.stateDir, err)}
	}
	s.positions = append(slices.DeleteFunc(s.positions, frozen), pos)
	return true, nil
}
