package membership

import (
	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// ValidReplicas reports whether an operator may choose r as the replica setting.
func ValidReplicas(r int) bool { return r == 3 || r == 5 || r == 7 }

// setReplicas changes N1's r (N7). A reduction needs no number of members, because r is only an upper bound.
func setReplicas(c *pdpb.Cluster, r int) pdpb.Refusal {
	switch {
	case !ValidReplicas(r):
		return pdpb.RefusedReplicaCount
	case !c.MultiGroup():
		return pdpb.RefusedSingleGroup
	case c.Level < pdpb.LevelRecovery:
		return pdpb.RefusedReplicasLevel
	case r > c.Replicas && r > count(c, acceptsReplicas):
		return pdpb.RefusedTooFewVoters
	}
	c.Replicas = r
	return 0
}

// VotersWanted is N1's count for a group.
func VotersWanted(d *order.Directory, group raftid.GroupID) int {
	return min(VotingMembers(d.Cluster), VotersMax(d, group))
}

// HasVoters reports whether a group has n voters, in both halves of a joint configuration. A move does not change it.
func HasVoters(g *pdpb.Descriptor, n int) bool {
	outgoing := 0
	for _, p := range g.Peers {
		if p.Role == pdpb.Voter || p.Role == pdpb.Demoting {
			outgoing++
		}
	}
	return outgoing == n && len(g.Voters()) == n
}
