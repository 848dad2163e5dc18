package placement

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// CheckRemovals is Check for the removal of several members together. It leaves disk space to Memory.Room.
func CheckRemovals(v View, ids []raftid.StoreID) error {
	after := *v.Directory
	ids = slices.DeleteFunc(slices.Clone(ids), after.Cluster.IsRemoved)
	for _, id := range ids {
		var refusal pdpb.Refusal
		after.Cluster, refusal = membership.Apply(&after, &pdpb.Command{Kind: pdpb.RemoveMember, Member: id})
		if refusal == pdpb.RefusedNotEnoughStarted {
			return deny("no voting member would be left")
		} else if refusal != 0 {
			return refusal
		}
	}
	for _, id := range ids {
		if err := newLayout(View{Directory: &after, Alive: v.Alive}).checkGroupsOf(id); err != nil {
			return err
		}
	}
	return nil
}

// RemovesAllVoters reports whether no member that can vote would be left without some. Other requests can bring that
// about after CheckRemovals has passed.
func RemovesAllVoters(c *pdpb.Cluster, ids []raftid.StoreID) bool {
	return !slices.ContainsFunc(c.Members, func(m pdpb.Member) bool { return m.CanVote() && m.Started && !slices.Contains(ids, m.ID) })
}

// NextRemovalCommand returns the next step in the removal of several members (N14), or nil if they are gone or replicas
// have to move first.
//
// All running ones are drained before any is removed, so that none receives the replicas of another. If fewer members
// stay than a region has replicas, some are not drained: their replicas need no successor.
func NextRemovalCommand(v View, ids []raftid.StoreID) *pdpb.Command {
	var running, others []pdpb.Member // of the named members: the running voters, and the rest
	accepting, leaving := 0, false
	for _, m := range v.Directory.Cluster.Members {
		named := slices.Contains(ids, m.ID)
		switch {
		case m.Leaving:
			leaving = leaving || named
			continue
		case named && m.CanVote() && v.Alive(m.ID):
			running = append(running, m)
		case named:
			others = append(others, m)
			continue
		}
		accepting += boolToInt(m.CanVote() && m.Started && !m.Draining)
	}
	spare := accepting - membership.VotersMax(v.Directory, raftid.FirstRegion)
	draining := func(m pdpb.Member) bool { return m.Draining }
	if i := slices.IndexFunc(running, func(m pdpb.Member) bool { return !m.Draining }); i >= 0 && spare > 0 {
		return &pdpb.Command{Kind: pdpb.DrainMember, Member: running[i].ID}
	}
	if len(others) > 0 {
		return &pdpb.Command{Kind: pdpb.RemoveMember, Member: others[0].ID}
	}
	held := newLayout(v).regions
	unfinished := slices.ContainsFunc(running, func(m pdpb.Member) bool { return m.Draining && held[m.ID] > 0 })
	if len(running) == 0 || leaving || unfinished && spare >= 0 {
		return nil
	}
	return &pdpb.Command{Kind: pdpb.RemoveMember, Member: running[max(0, slices.IndexFunc(running, draining))].ID}
}
