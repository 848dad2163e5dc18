package placement

import (
	"fmt"
	"slices"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// Check returns an error that wraps a pdpb.Refusal if the table refuses a command, or if Plan could not complete
// it with the stores that are running. Only a promotion needs reports. The result holds for this version of the
// table, so the command should carry it.
func Check(v View, cmd *pdpb.Command, reports []pdpb.GroupReport) error {
	after := *v.Directory
	var refusal pdpb.Refusal
	if after.Cluster, refusal = membership.Apply(v.Directory, cmd); refusal == pdpb.RefusedTooFewVoters {
		return newLayout(v).checkIncrease(cmd.Replicas) // the same refusal, with numbers
	} else if refusal != 0 {
		return refusal
	}
	if after.Cluster == v.Directory.Cluster {
		return nil // a retry joins the wait
	}
	switch cmd.Kind {
	case pdpb.PromoteMember:
		return checkPromotion(newLayout(v), cmd.Member, reports)
	case pdpb.RemoveMember:
		return checkRemoval(newLayout(View{Directory: &after, Alive: v.Alive}), cmd.Member)
	case pdpb.SetReplicas:
		return newLayout(View{Directory: &after, Alive: v.Alive}).checkResize(v.Directory.Cluster.Replicas)
	case pdpb.StartMerge:
		return checkMerge(v, cmd.Merge)
	case pdpb.StartMove:
		if !v.Alive(cmd.Move.To) {
			return pdpb.RefusedBadTarget
		}
	}
	return nil
}

func checkPromotion(l *layout, id raftid.StoreID, reports []pdpb.GroupReport) error {
	if !l.alive[id] {
		return fmt.Errorf("%w: it is not running", pdpb.RefusedLearnerNotReady)
	}
	var known Memory
	known.Observe(reports)
	for g := range membership.Groups(l.dir) {
		if r := known.reports[g.ID]; len(l.voting) < membership.VotersMax(l.dir, g.ID) && !r.Peer(id).Copy {
			return fmt.Errorf("%w: its replica of group %d has not caught up", pdpb.RefusedLearnerNotReady, g.ID)
		}
	}
	return nil
}

// checkRemoval applies N3 to the layout in which the member is leaving.
func checkRemoval(l *layout, id raftid.StoreID) error {
	if l.members[id].State == pdpb.MemberLearner {
		return nil
	}
	for i := range l.dir.Cluster.Members {
		if m := &l.dir.Cluster.Members[i]; l.alive[id] && m.ID != id && m.Leaving && m.State != pdpb.MemberLearner {
			return fmt.Errorf("%w: member %s is still leaving", pdpb.RefusedUnhealthy, m.ID)
		}
	}
	return l.checkGroupsOf(id)
}

// checkGroupsOf checks that the groups of a leaving member can do without it.
func (l *layout) checkGroupsOf(id raftid.StoreID) error {
	for g := range membership.Groups(l.dir) {
		if !slices.Contains(g.Voters(), id) {
			continue
		}
		switch o := l.goal(g); {
		case !g.QuorumOf(l.runs):
			return fmt.Errorf("%w: group %d has no quorum", pdpb.RefusedUnhealthy, g.ID)
		case !raftid.IsQuorum(o.voters, l.runs):
			return fmt.Errorf("%w: group %d would lose its quorum", pdpb.RefusedUnhealthy, g.ID)
		case l.alive[id] && len(o.voters) < o.want:
			return fmt.Errorf("%w: no running member can take the replica of group %d", pdpb.RefusedUnhealthy, g.ID)
		}
	}
	return nil
}
