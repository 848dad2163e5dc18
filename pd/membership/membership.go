// Package membership holds the rules of the member table: how commands change it, how many voters each group
// should have, and etcd's checks of a reconfiguration.
//
// Everything here is a pure function. pd's state machine calls Apply, Register and PeersChanged, so all
// replicas reach the same table. Package placement moves the replicas that the table asks for.
package membership

import (
	"iter"
	"math"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// pdVotersMin is the size of the placement group when regions have fewer replicas: every request depends on it.
const pdVotersMin = 5

// VotersMax is the number of voters that a group has when there are enough members (N1). In single-group mode
// every member votes, as in etcd.
func VotersMax(d *order.Directory, group raftid.GroupID) int {
	switch {
	case d.Mode == pdpb.SingleGroup:
		return math.MaxInt
	case group == raftid.PDGroup:
		return max(d.Cluster.Replicas, pdVotersMin)
	}
	return d.Cluster.Replicas
}

// VotingMembers is N1's n. It does not depend on which members are running.
func VotingMembers(c *pdpb.Cluster) int { return count(c, (*pdpb.Member).CanVote) }

func count(c *pdpb.Cluster, match func(*pdpb.Member) bool) (n int) {
	for i := range c.Members {
		if match(&c.Members[i]) {
			n++
		}
	}
	return n
}

// Groups yields every Raft group once: the regions in key order, then the placement group.
func Groups(d *order.Directory) iter.Seq[*pdpb.Descriptor] {
	return func(yield func(*pdpb.Descriptor) bool) {
		for i := range d.Regions {
			if !yield(&d.Regions[i]) {
				return
			}
		}
		if d.Cluster != nil && d.Mode == pdpb.MultiGroup {
			yield(&d.Cluster.PD)
		}
	}
}

// Group returns a group's descriptor, or nil.
func Group(d *order.Directory, id raftid.GroupID) *pdpb.Descriptor {
	for g := range Groups(d) {
		if g.ID == id {
			return g
		}
	}
	return nil
}

// HasReplicas reports whether any group names a store.
func HasReplicas(d *order.Directory, id raftid.StoreID) bool {
	for g := range Groups(d) {
		if _, ok := g.PeerOn(id); ok {
			return true
		}
	}
	return false
}

// Promoted reports whether a started member votes in every group that would be short of voters without it (N2).
func Promoted(d *order.Directory, id raftid.StoreID) bool {
	if m, _ := d.Cluster.Member(id); !m.Started {
		return false
	}
	for g := range Groups(d) {
		if !g.HasRole(id, pdpb.Voter) && MissingVoters(d, g) > 0 {
			return false
		}
	}
	return true
}

// MissingVoters returns by how many a group is short of N1's count, without its voters that are changing or leaving.
func MissingVoters(d *order.Directory, g *pdpb.Descriptor) int {
	missing := VotersWanted(d, g.ID)
	for _, p := range g.Peers {
		if m, ok := d.Cluster.Member(p.Store); ok && m.CanVote() && p.Role == pdpb.Voter {
			missing--
		}
	}
	return max(0, missing)
}

// InEffect reports whether the table shows the result of a command that would be refused if it were repeated.
func InEffect(c *pdpb.Cluster, cmd *pdpb.Command) bool {
	m, listed := c.Member(cmd.Member)
	switch cmd.Kind {
	case pdpb.AddMember:
		return listed
	case pdpb.PromoteMember:
		return listed && m.State != pdpb.MemberLearner
	case pdpb.RemoveMember:
		return c.IsRemoved(cmd.Member)
	}
	return false
}
