package membership

import (
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// convert gives the placement group the one region's peers (V3). The planner then brings both to N1's counts.
func convert(c *pdpb.Cluster) pdpb.Refusal {
	if c.MultiGroup() {
		return 0
	}
	changing := count(c, func(m *pdpb.Member) bool { return m.Leaving || m.State == pdpb.MemberPromoting })
	if changing > 0 || len(c.Moves) > 0 || c.PD.Joint() {
		return pdpb.RefusedChanging
	}
	// Stores compare descriptors of the placement group by epoch.
	c.PD = pdpb.Descriptor{ID: raftid.PDGroup, Epoch: c.PD.Epoch + 1, Incarnation: 1, Peers: c.PD.Peers, NextReplica: c.PD.NextReplica}
	return 0
}
