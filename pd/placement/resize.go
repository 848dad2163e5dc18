package placement

import (
	"cmp"
	"fmt"
	"slices"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// checkResize applies N7 to the layout in which the replica setting has changed from previous.
func (l *layout) checkResize(previous int) error {
	if r := l.dir.Cluster.Replicas; r > previous {
		if err := l.checkIncrease(r); err != nil {
			return err
		}
	}
	for g := range membership.Groups(l.dir) {
		switch o := l.goal(g); {
		case membership.HasVoters(g, o.want):
		case !g.QuorumOf(l.runs):
			return fmt.Errorf("%w: group %d has no quorum", pdpb.RefusedUnhealthy, g.ID)
		case !raftid.IsQuorum(o.voters, l.runs):
			return fmt.Errorf("%w: group %d would lose its quorum", pdpb.RefusedUnhealthy, g.ID)
		}
	}
	return nil
}

func (l *layout) checkIncrease(replicas int) error {
	able := 0
	for _, m := range l.voting {
		able += boolToInt(m.Started && !m.Draining && l.alive[m.ID])
	}
	if able < replicas {
		return fmt.Errorf("%w, and the cluster has %d", pdpb.RefusedTooFewVoters, able)
	}
	return nil
}

// dropSurplus removes the voter that a group needs least: one that is down, then one in the most crowded zone, one
// that lags, one on a full disk, one in the minor zone, and one on the store that keeps most. It spares the placement
// group's leader, whose change would restart the scheduler, but a region's only in a tie: leaders may all be on
// one store.
func (l *layout) dropSurplus(g *pdpb.Descriptor, voters []raftid.StoreID) []raftid.StoreID {
	if l.kept == nil {
		l.kept = map[raftid.StoreID]float64{}
		for i := range l.dir.Regions {
			r := &l.dir.Regions[i]
			for _, store := range r.Voters() {
				l.kept[store] += l.weigh(r)
			}
		}
	}
	report := l.reports[g.ID]
	rank := func(store raftid.StoreID) []float64 {
		follows := store != report.Leader
		crowding, full, minor := l.crowdingOf(store, voters)
		return []float64{
			oneIf(!l.alive[store]), oneIf(follows || g.ID != raftid.PDGroup), float64(crowding), oneIf(!report.Peer(store).Copy),
			oneIf(full), oneIf(minor), l.kept[store], oneIf(follows),
		}
	}
	victim := slices.MaxFunc(voters, func(a, b raftid.StoreID) int { return slices.Compare(rank(a), rank(b)) })
	l.kept[victim] -= l.weigh(g)
	return slices.DeleteFunc(voters, func(s raftid.StoreID) bool { return s == victim })
}

// weigh returns what a replica of a group adds to a store. Without statistics, all regions weigh the same.
func (l *layout) weigh(g *pdpb.Descriptor) float64 {
	if g.ID == raftid.PDGroup {
		return 0
	}
	if s := l.scheduler; s != nil && s.regionByID[g.ID] != nil {
		return max(1, s.regionByID[g.ID].amounts[replicaBytes])
	}
	return 1
}

// crowdingOf returns how many other voters are in a store's zone, whether its disk is too full to balance onto, and
// whether that zone is the minor one.
func (l *layout) crowdingOf(store raftid.StoreID, voters []raftid.StoreID) (others int, full, minor bool) {
	s := l.scheduler
	if s == nil || s.storeByID[store] == nil {
		return 0, false, false
	}
	st := s.storeByID[store]
	for _, id := range voters {
		v := s.storeByID[id]
		others += boolToInt(v != nil && v != st && v.zone != 0 && v.zone == st.zone)
	}
	return others, st.fullness(0) >= diskAccepts, st.inMinorZone
}

// warmingUp reports whether a new scheduler still expects the first statistics of a store. s may be nil.
func (s *scheduler) warmingUp() bool {
	return s != nil && s.tick <= staleTicks && slices.ContainsFunc(s.stores, func(st *storeState) bool { return st.alive && !st.fresh })
}

// Room is the scheduler's estimate of the space that new replicas need.
type Room struct {
	// Needed is the size of the new replicas, and Lacking that of those which fit nowhere.
	Needed, Lacking uint64
}

// Room places the replicas that are missing with a replica setting and without some stores, largest first, and fills no
// disk or quota so far that replicas would move away again. It returns false while it lacks the statistics.
func (m *Memory) Room(replicas int, leaving ...raftid.StoreID) (room Room, known bool) {
	s := m.scheduler
	if s == nil || s.warmingUp() {
		return Room{}, false
	}
	unsized := 0
	for _, r := range s.regions {
		unsized += boolToInt(!r.sized())
	}
	leaves := func(st *storeState) bool { return slices.Contains(leaving, st.id) }
	stores := slices.DeleteFunc(s.usableStores(), leaves)
	unknown := slices.ContainsFunc(s.stores, func(st *storeState) bool { return st.staying && st.alive && !st.fresh && !leaves(st) })
	if 8*unsized >= len(s.regions) || unknown || len(leaving) == 0 && len(stores) < replicas {
		return Room{}, false
	}
	added := map[*storeState]float64{}
	for _, r := range slices.SortedStableFunc(slices.Values(s.regions), func(a, b *regionState) int { return cmp.Compare(b.bytes, a.bytes) }) {
		after := func(st *storeState) float64 { return st.fullness(added[st] + float64(r.bytes)) }
		targets := slices.DeleteFunc(slices.Clone(stores), func(st *storeState) bool { return slices.Contains(r.voters, st) })
		slices.SortStableFunc(targets, func(a, b *storeState) int { return cmp.Compare(after(a), after(b)) })
		missing := replicas - len(slices.DeleteFunc(slices.Clone(r.voters), leaves))
		for _, st := range targets[:max(0, min(missing, len(targets)))] {
			if room.Needed += r.bytes; after(st) > diskFull {
				room.Lacking += max(1, r.bytes)
			} else {
				added[st] += float64(r.bytes)
			}
		}
	}
	return room, true
}
