package doctor

import (
	"fmt"
	"slices"
	"strings"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/zones"
	"braid/internal/raftid"
)

var repairDue = declare("braid_scheduler_repair_due_seconds")

// spareVoters reports the groups that would lose their quorum with one more member.
func (c *Cluster) spareVoters() []Finding {
	f := Finding{Code: "no-spare-voter", Severity: Warning, Area: Raft}
	var groups []*doctorpb.Group
	var needed []string
	for _, g := range c.groups {
		d := Descriptor(g)
		stores := d.Indispensable(func(id raftid.StoreID) bool { return c.up[uint64(id)] })
		if len(stores) == 0 || !c.HasQuorum(g) {
			continue
		}
		groups = append(groups, g)
		c.addGroup(&f, g.Id, c.voters(g))
		for _, id := range stores {
			needed = append(needed, c.Name(uint64(id)))
		}
	}
	if len(groups) == 0 {
		return nil
	}
	slices.Sort(needed)
	f.Summary = fmt.Sprintf("no voter to spare in %s; %s", Count(len(groups), "group"), c.repairOutlook(groups))
	f.Evidence = slices.Insert(f.Evidence, 0, "a quorum is lost with any one of "+strings.Join(slices.Compact(needed), ", "))
	f.Next = []Step{
		{"Start the members that are down. Until they have caught up, ask before you stop another.", "braid store ok-to-stop NAME"},
		{"If one is gone for good, let a new machine take its place (docs/operations/lost-disk.md).", "braid store replace NAME"},
	}
	return []Finding{f}
}

// repairOutlook says when the replicas that some groups lack are rebuilt on other members.
func (c *Cluster) repairOutlook(groups []*doctorpb.Group) string {
	leader, _ := c.Leader(c.Pd)
	due, known := repairDue.of(c.member(leader))
	switch {
	case c.SingleGroup || !slices.ContainsFunc(groups, c.hasRepairTarget):
		return "no other member can take the missing replicas"
	case c.Scheduler().GetPaused():
		return "repair waits until the scheduler is resumed"
	case !known:
		return "it is not known when repair begins"
	case due < 0:
		return "no repair is planned; see --store-repair-after"
	case due > 0:
		return fmt.Sprintf("repair begins within %v", duration(max(due, 1)))
	}
	return "repair has begun"
}

func (c *Cluster) hasRepairTarget(g *doctorpb.Group) bool {
	return slices.ContainsFunc(c.members, func(m *doctorpb.Member) bool {
		votes := slices.ContainsFunc(g.Peers, func(p *adminpb.Peer) bool { return p.Store == m.Id && p.Role != adminpb.Peer_LEARNER })
		return c.up[m.Id] && zones.Eligible(m.State) && !votes
	})
}
