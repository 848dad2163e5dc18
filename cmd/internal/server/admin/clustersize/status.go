package clustersize

import (
	"slices"

	"braid/cmd/internal/rpc/adminpb"
)

// FromStatus returns nil if the node that was asked did not count the regions, or has no member's sizes.
func FromStatus(st *adminpb.ClusterStatusResponse) *Size {
	if st.VoterCounts == nil || !slices.ContainsFunc(st.Stores, func(s *adminpb.StoreStatus) bool { return s.Disk != nil }) {
		return nil
	}
	var members []Member
	for _, s := range st.Stores {
		m := Member{Voters: s.Replicas - s.Learners, Learners: s.Learners, RegionBytes: s.RegionBytes}
		if d := s.Disk; d != nil {
			m.Keys, m.Logical, m.Physical = d.LiveKeys, &d.LogicalBytes, &d.PhysicalBytes
		}
		if s.State != "unstarted" {
			members = append(members, m)
		}
	}
	return Of(members, st.VoterCounts.Regions)
}
