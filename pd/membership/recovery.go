package membership

import (
	"slices"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// Recover returns the table after a recovery: its lost members are leaving, and its regions neither move nor merge.
// Members that are already removed are ignored, so that the command can be repeated.
func Recover(old *pdpb.Cluster, r *pdpb.Recovery) (*pdpb.Cluster, pdpb.Refusal) {
	c := clone(old)
	for _, id := range r.Lost {
		if i, found := find(c, id); found {
			c.Members[i].Leaving = true
			dropMovesTo(c, id)
		} else if !c.IsRemoved(id) {
			return old, pdpb.RefusedNotFound
		}
	}
	if count(c, func(m *pdpb.Member) bool { return m.CanVote() && m.Started }) == 0 {
		return old, pdpb.RefusedNotEnoughStarted
	}
	if !c.PD.QuorumOf(func(id raftid.StoreID) bool { return !slices.Contains(r.Lost, id) }) {
		return old, pdpb.RefusedUnhealthy
	}
	for _, x := range r.Regions {
		if m, ok := c.Member(x.Store); !ok || !m.Started || slices.Contains(r.Lost, x.Store) || x.Source == 0 || x.Source > pdpb.SourceNone {
			return old, pdpb.RefusedInvalid
		}
		dropMerge(c, x.Region)
		c.Moves = slices.DeleteFunc(c.Moves, func(m pdpb.Move) bool { return m.Group == x.Region })
	}
	return successor(old, c), 0
}

// LossRecorded returns the table after a recovery at a revision has lost writes.
func LossRecorded(old *pdpb.Cluster, rev mvcc.Revision) *pdpb.Cluster {
	c := clone(old)
	c.LeaseRepair = rev
	return successor(old, c)
}
