package placement

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// LeaderMove returns the move that gives a store a vote in the placement group, so that it can lead it. It replaces
// a voter other than the leader: one in the store's zone, or else in the zone that has most, and of those one that is
// down. zoneOf returns "" for a store that shares its zone with no other.
func LeaderMove(v View, leader, to raftid.StoreID, zoneOf func(raftid.StoreID) string) pdpb.Move {
	g := &v.Directory.Cluster.PD
	if m, moving := v.Directory.Cluster.MoveOf(g.ID); moving && m.To == to {
		return m
	}
	voters := g.Voters()
	together := func(a, b raftid.StoreID) bool { return a == b || zoneOf(a) != "" && zoneOf(a) == zoneOf(b) }
	rank := func(store raftid.StoreID) []int {
		inZone := 0
		for _, other := range voters {
			inZone += boolToInt(together(store, other))
		}
		return []int{boolToInt(store != leader), boolToInt(together(store, to)), inZone, boolToInt(!v.Alive(store))}
	}
	from := slices.MaxFunc(voters, func(a, b raftid.StoreID) int { return slices.Compare(rank(a), rank(b)) })
	return pdpb.Move{Group: g.ID, From: from, To: to}
}

// StaleLeaderMove returns the unfinished move of an earlier request for leadership, if it would hinder or undo the
// transfer to a store. Its target may hang.
func StaleLeaderMove(c *pdpb.Cluster, to raftid.StoreID) (pdpb.Move, bool) {
	m, moving := c.MoveOf(c.PD.ID)
	return m, moving && m.To != to && (m.From == to || !c.PD.HasRole(to, pdpb.Voter))
}
