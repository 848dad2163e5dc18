package placement

import (
	"cmp"
	"maps"
	"slices"

	"braid/internal/raftid"
	"braid/pd/membership"
)

// crowding returns how many of a region's voters, except one, are in a store's zone.
func (r *regionState) crowding(st, except *storeState) (n int) {
	for _, v := range r.voters {
		if v != except && v.zone == st.zone && v.zone != 0 && !v.lost {
			n++
		}
	}
	return n
}

// zoneRank orders stores as places for the replica on except, the best lowest. Of two equally crowded zones, the
// minor one is worse, so the other gets the odd voter of every group.
func (r *regionState) zoneRank(st, except *storeState) int {
	return 2*r.crowding(st, except) + boolToInt(st.inMinorZone)
}

// markMinorZone finds the smaller zone of a cluster that has exactly two (K18). It counts voting members whether or not
// they run. Where that does not decide, the zone with fewer majorities stays the minor one, so that nothing moves.
func (s *statistics) markMinorZone() {
	members, uncertain := map[string]int{}, len(membership.Replacements(s.dir.Cluster))
	for i, st := range s.stores {
		switch {
		case !s.dir.Cluster.Members[i].CanVote():
		case st.generation == 0: // it has been down since this scheduler started, or has just joined
			uncertain++
		default:
			members[st.zoneName]++
		}
	}
	minor := ""
	if names := slices.Sorted(maps.Keys(members)); len(names) == 2 && names[0] != "" {
		lead := members[names[0]] - members[names[1]]
		if max(lead, -lead) <= uncertain {
			lead = majoritiesIn(s.regions, names[0]) - majoritiesIn(s.regions, names[1])
		}
		minor = names[boolToInt(lead >= 0)]
	}
	for _, st := range s.stores {
		st.inMinorZone = minor != "" && st.zoneName == minor
	}
}

// majoritiesIn counts the regions that have a quorum in one zone.
func majoritiesIn(regions []*regionState, zone string) (n int) {
	for _, r := range regions {
		n += boolToInt(raftid.IsQuorum(r.voters, func(st *storeState) bool { return st.zoneName == zone }))
	}
	return n
}

// crowded returns the fullest of a group's voters in the zone that has too many, or nil if no two share one.
func (s *statistics) crowded(r *regionState) (from *storeState) {
	for _, st := range r.voters {
		if r.crowding(st, st) == 0 || r == &s.pd && st.id == s.self {
			continue
		}
		if from == nil || cmp.Or(r.zoneRank(st, st)-r.zoneRank(from, from), cmp.Compare(st.held[replicaBytes], from.held[replicaBytes])) > 0 {
			from = st
		}
	}
	return from
}

// zoneRule moves a replica if another zone has at least two fewer of its group, or if the minor zone has more than the
// other.
type zoneRule struct{ shared }

func (rule *zoneRule) run() {
	if rule.zones == 0 {
		return
	}
	oneEach := rule.usableStores()
	slices.SortStableFunc(oneEach, func(a, b *storeState) int { return a.zone - b.zone })
	oneEach = slices.CompactFunc(oneEach, func(a, b *storeState) bool { return a.zone == b.zone })
	rule.eachMovable(func(r *regionState) bool {
		from := rule.crowded(r)
		better := func(st *storeState) bool { return st != nil && r.zoneRank(st, from) < r.zoneRank(from, from) }
		if from == nil || rule.now < r.heldUntil || !r.healthy() || !slices.ContainsFunc(oneEach, better) {
			return false
		}
		if to := rule.score.target(r, from, diskAccepts); better(to) {
			rule.ops.move(r, from, to, "zones")
		}
		return true
	})
}
