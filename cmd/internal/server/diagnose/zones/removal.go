package zones

import (
	"context"
	"maps"
	"slices"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
)

// RiskWithout returns a zone whose loss the cluster would not survive once some members are removed, however the voters
// are placed. It returns "" if there is none, or if the removal is not the cause: the cluster has such a zone already,
// or would have one without those of the members that are down.
func (t *Tracker) RiskWithout(ctx context.Context, dir *order.Directory, removed []raftid.StoreID) string {
	t.poll(ctx, true) // a member may have joined or changed its zone since the last poll
	var before, after []Member
	for _, m := range dir.Cluster.Members {
		member, named := Member{ID: m.ID, Zone: t.Zone(m.ID)}, slices.Contains(removed, m.ID)
		if !m.CanVote() || named && !t.cfg.Peers.Alive(m.ID) {
			continue
		}
		before = append(before, member) // also if it is drained, since it still votes where no other member can
		if !named {
			after = append(after, member)
		}
	}
	if len(sizes(before)) < 2 || criticalZone(dir, before) != "" {
		return ""
	}
	return criticalZone(dir, after)
}

// criticalZone returns the largest zone if the members cannot keep half of some group's voters out of it, or else "".
func criticalZone(dir *order.Directory, members []Member) (largest string) {
	size := sizes(members)
	for _, zone := range slices.Sorted(maps.Keys(size)) {
		if size[zone] > size[largest] {
			largest = zone
		}
	}
	for _, group := range []raftid.GroupID{raftid.PDGroup, raftid.FirstRegion} {
		voters := min(len(members), membership.VotersMax(dir, group))
		if places, _ := capacity(members, voters, func(Member) bool { return true }); places < voters {
			return largest
		}
	}
	return ""
}

// sizes counts the members of each named zone.
func sizes(members []Member) map[string]int {
	size := map[string]int{}
	for _, m := range members {
		if m.Zone != "" {
			size[m.Zone]++
		}
	}
	return size
}
