package membership

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

const (
	// mergesMax bounds the unfinished merges, because the table travels whole.
	mergesMax = 64
	// MergeAttemptsMax is how often a merge may pause its regions in vain before it is dropped.
	MergeAttemptsMax = 3
)

func startMerge(d *order.Directory, c *pdpb.Cluster, m pdpb.Merge) pdpb.Refusal {
	left, right := Group(d, m.Left), Group(d, m.Right)
	if left == nil || right == nil || m.Involves(raftid.PDGroup) {
		return pdpb.RefusedNoRegion
	}
	current, leftBusy := c.MergeOf(m.Left)
	_, rightBusy := c.MergeOf(m.Right)
	switch {
	case !left.Precedes(right):
		return pdpb.RefusedNotAdjacent
	case leftBusy && current.Right == m.Right:
		return 0
	case leftBusy || rightBusy:
		return pdpb.RefusedMerging
	case slices.ContainsFunc(c.Moves, func(x pdpb.Move) bool { return m.Involves(x.Group) }):
		return pdpb.RefusedMoving
	case len(c.Merges) >= mergesMax:
		return pdpb.RefusedTooManyMerges
	}
	c.Merges = append(c.Merges, pdpb.Merge{Left: m.Left, Right: m.Right})
	return 0
}

// hindersMerge reports whether a move concerns a merging region without bringing it to its neighbour's stores.
func hindersMerge(d *order.Directory, move pdpb.Move) bool {
	m, merging := d.Cluster.MergeOf(move.Group)
	if !merging {
		return false
	}
	left := Group(d, m.Left)
	return move.Group != m.Right || !left.HasRole(move.To, pdpb.Voter) || left.HasRole(move.From, pdpb.Voter)
}

// dropMerge removes a region's merge, and the move that served it.
func dropMerge(c *pdpb.Cluster, id pdpb.RegionID) {
	if m, ok := c.MergeOf(id); ok {
		c.Merges = slices.DeleteFunc(c.Merges, func(x pdpb.Merge) bool { return x == m })
		c.Moves = slices.DeleteFunc(c.Moves, func(x pdpb.Move) bool { return m.Involves(x.Group) })
	}
}

// MergeEnded returns the table without a region's merge, if it has one.
func MergeEnded(old *pdpb.Cluster, id pdpb.RegionID) *pdpb.Cluster {
	c := clone(old)
	dropMerge(c, id)
	return successor(old, c)
}

// MergeOpened returns the table after one of its merges has been given an attempt.
func MergeOpened(old *pdpb.Cluster, m pdpb.Merge, attempt pdpb.AttemptID) *pdpb.Cluster {
	c := clone(old)
	c.Merges[slices.Index(c.Merges, m)].Attempt = attempt
	return successor(old, c)
}

// MergeAborted returns the table after an attempt has failed, which need not be that of a merge.
func MergeAborted(old *pdpb.Cluster, attempt pdpb.AttemptID) *pdpb.Cluster {
	i := slices.IndexFunc(old.Merges, func(m pdpb.Merge) bool { return m.Attempt == attempt })
	if i < 0 || attempt == 0 {
		return old
	}
	c := clone(old)
	m := &c.Merges[i]
	if m.Attempt, m.Aborts = 0, m.Aborts+1; m.Aborts >= MergeAttemptsMax {
		dropMerge(c, m.Left)
	}
	return successor(old, c)
}
