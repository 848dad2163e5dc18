package order

import (
	"cmp"
	"math"
	"slices"

	"braid/pd/pdpb"
)

// A merge is an attempt whose prepares freeze two regions. It aborts like any other (T6), but pd opens it before
// the first prepare, and only CommitMerge commits it.

// Merge says that two regions ended with a cut, and which one replaces them.
type Merge struct {
	Left, Right pdpb.RegionID
	Into        pdpb.Descriptor
}

// EndedItem is acknowledged as the newest item of a region that has ended. No replica ever applies it, so none is
// complete through a later mark (M7).
const EndedItem = math.MaxInt64

// OpenMerge begins a merge's attempt, whose id must be new.
func (c *Core) OpenMerge(m pdpb.Merge) {
	i, _ := slices.BinarySearchFunc(c.txns.open, m.Attempt, openCompare)
	c.txns.open = slices.Insert(c.txns.open, i, openTxn{attempt: m.Attempt, participants: pdpb.FreezeParticipants(m.Left, m.Right)})
}

// AbortMerges aborts the open merges that are not among wanted, as part of the cut that produced res.
func (c *Core) AbortMerges(wanted []pdpb.Merge, res *CutResult) {
	c.txns.parts = len(res.Items)
	for _, t := range slices.Clone(c.txns.open) {
		if pdpb.IsFreeze(t.participants) && !slices.ContainsFunc(wanted, func(m pdpb.Merge) bool { return m.Attempt == t.attempt }) {
			c.abort(t.attempt, res)
		}
	}
	slices.SortFunc(res.Items, func(a, b pdpb.Item) int { return cmp.Compare(a.Region, b.Region) })
}

// CommitMerge removes two regions from the order, and returns the one that the caller must add. It fails unless both
// are frozen for the attempt. Their unsealed items go too: every replica has flushed them (M5).
func (c *Core) CommitMerge(attempt pdpb.AttemptID, left, right *pdpb.Descriptor) (pdpb.Descriptor, bool) {
	if !c.txns.isPrepared(attempt, left.ID) || !c.txns.isPrepared(attempt, right.ID) {
		return pdpb.Descriptor{}, false
	}
	c.txns.open = slices.DeleteFunc(c.txns.open, func(t openTxn) bool { return t.attempt == attempt })
	var term uint64
	for _, id := range []pdpb.RegionID{left.ID, right.ID} {
		i, _ := slices.BinarySearchFunc(c.regions, id, regionCompare)
		term = max(term, c.regions[i].uptoTerm) // nothing is ordered behind a freeze
		c.held -= len(c.regions[i].items)
		c.regions = slices.Delete(c.regions, i, i+1)
		delete(c.byID, id)
	}
	return left.Merge(right, pdpb.RegionID(attempt), term), true
}

// DirectoryThrough returns the directory, and whether it is known to include every change through a cut.
func (c *Client) DirectoryThrough(cut pdpb.Cut) (*Directory, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.dir, c.dir != nil && c.core.stream.frames && c.core.stream.mark.Cut >= cut && c.dir.Version >= c.core.dirVersion
}

// Forget drops the report of a region that has ended.
func (c *Cutter) Forget(id pdpb.RegionID) {
	delete(c.slots, id)
	for _, list := range []*[]pdpb.RegionID{&c.queue, &c.seals, &c.lacking} {
		*list = slices.DeleteFunc(*list, func(x pdpb.RegionID) bool { return x == id })
	}
}
