// Package zones finds the zones whose loss would cost a Raft group its quorum.
//
// Assess is a pure function, which the doctor, the status page and the metric share. Tracker learns the members' zones
// and exports the metric.
package zones

import (
	"maps"
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// Member is what matters of a member for the placement of voters.
type Member struct {
	ID raftid.StoreID
	// Zone is empty if the member has none or it is unknown. The member then shares a zone with no other.
	Zone string
	// Eligible members may be given voters: they are not learners, drained or leaving.
	Eligible bool
	Up       bool
}

// Layout is where a cluster's replicas are.
type Layout struct {
	Members []Member
	PD      *pdpb.Descriptor // nil in single-group mode
	Regions []pdpb.Descriptor
	// The voters that each kind of group should have. Zero means as many as it has.
	PDVoters, RegionVoters int
}

// Remedy is what it takes for a cluster to survive the loss of a zone. A greater one includes the lesser ones.
type Remedy int

// The remedies.
const (
	Rebalance    Remedy = iota // the scheduler can spread the voters over the running members
	StartMembers               // it could if all members ran
	AddMembers                 // there are enough zones, but some have too few members
	AddZone                    // there are fewer than zonesMin
)

func (r Remedy) String() string {
	return [...]string{"rebalance", "start-members", "add-members", "add-zone"}[r]
}

// zonesMin zones are needed, because one of two holds at least half of the voters.
const zonesMin = 3

// Risk is a zone that the cluster cannot lose.
type Risk struct {
	Zone   string
	Groups []raftid.GroupID // that would have no quorum: PD first, then regions in key order
	Remedy Remedy
}

// Assess returns the risks in the order of the zones' names. It judges where voters are, not which of them run, so a
// restart causes no risk. A cluster whose voters name fewer than two zones does not try to survive one, and has none.
func Assess(l Layout) []Risk {
	zoneOf := map[raftid.StoreID]string{}
	for _, m := range l.Members {
		zoneOf[m.ID] = m.Zone
	}
	risks, inUse := map[string]*Risk{}, map[string]bool{}
	for _, m := range l.Members {
		if m.Eligible && m.Zone != "" {
			inUse[m.Zone] = true
		}
	}
	remedies := map[int]Remedy{} // by the number of voters
	var checked []string
	check := func(g *pdpb.Descriptor, voters int) {
		checked = checked[:0]
		for _, p := range g.Peers {
			zone := zoneOf[p.Store]
			if zone == "" || p.Role == pdpb.Learner || slices.Contains(checked, zone) {
				continue
			}
			checked, inUse[zone] = append(checked, zone), true
			if g.QuorumOf(func(store raftid.StoreID) bool { return zoneOf[store] != zone }) {
				continue
			}
			if voters == 0 {
				voters = len(g.Voters())
			}
			if _, known := remedies[voters]; !known {
				remedies[voters] = remedy(l.Members, voters)
			}
			if risks[zone] == nil {
				risks[zone] = &Risk{Zone: zone}
			}
			r := risks[zone]
			r.Groups, r.Remedy = append(r.Groups, g.ID), max(r.Remedy, remedies[voters])
		}
	}
	if l.PD != nil {
		check(l.PD, l.PDVoters)
	}
	for i := range l.Regions {
		check(&l.Regions[i], l.RegionVoters)
	}
	if len(inUse) < 2 {
		return nil
	}
	var list []Risk
	for _, zone := range slices.Sorted(maps.Keys(risks)) {
		list = append(list, *risks[zone])
	}
	return list
}

// remedy says what it takes to place a group's voters with less than half of them in each zone.
func remedy(members []Member, voters int) Remedy {
	running, _ := capacity(members, voters, func(m Member) bool { return m.Eligible && m.Up })
	all, zones := capacity(members, voters, func(m Member) bool { return m.Eligible })
	switch {
	case running >= voters:
		return Rebalance
	case all >= voters:
		return StartMembers
	case zones >= zonesMin:
		return AddMembers
	}
	return AddZone
}

// capacity returns how many of a group's voters some members can safely take, and in how many zones they are.
func capacity(members []Member, voters int, usable func(Member) bool) (places, zones int) {
	perZoneMax, taken := voters-raftid.Quorum(voters), map[string]int{}
	for _, m := range members {
		if !usable(m) {
			continue
		}
		before := taken[m.Zone]
		if m.Zone != "" {
			taken[m.Zone]++
		}
		if before == 0 {
			zones++
		}
		if before < perZoneMax {
			places++
		}
	}
	return places, zones
}
