package doctor

import (
	"fmt"
	"slices"
	"strings"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/zones"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// zone returns what a member reports, or else what it was last known to be in.
func zone(m *doctorpb.Member) string {
	if m.Report != nil {
		return m.Report.Zone
	}
	return m.Zone
}

// InZone returns the members that are in a zone, or were when they were last heard.
func (c *Cluster) InZone(name string) []*doctorpb.Member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *doctorpb.Member) bool { return zone(m) != name })
}

// Zones returns the known zones, in order.
func (c *Cluster) Zones() (names []string) {
	for _, m := range c.members {
		if zone(m) != "" {
			names = append(names, zone(m))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// zonesDown names the zones in which no member responds.
func (c *Cluster) zonesDown() (findings []Finding) {
	for _, z := range c.Zones() {
		members := c.InZone(z)
		if slices.ContainsFunc(members, func(m *doctorpb.Member) bool { return m.Report != nil || c.up[m.Id] }) {
			continue
		}
		findings = append(findings, Finding{
			Code: "zone-down", Severity: Warning, Area: Placement, Zone: Printable(z), Summary: "zone " + Printable(z) + " is down",
			Evidence: []string{"no reporting node hears from any member known to be in it: " + strings.Join(namesOf(members), ", ")},
			Next:     []Step{{"Check the zone's power and network first. Until it is back, ask before you stop another member.", "braid store ok-to-stop MEMBER"}},
		})
	}
	return findings
}

// Descriptor returns a group's id and peers.
func Descriptor(g *doctorpb.Group) pdpb.Descriptor {
	d := pdpb.Descriptor{ID: raftid.GroupID(g.Id)}
	for _, p := range g.Peers {
		d.Peers = append(d.Peers, pdpb.Peer{Store: raftid.StoreID(p.Store), Role: pdpb.Role(p.Role)})
	}
	return d
}

func (c *Cluster) layout() zones.Layout {
	l := zones.Layout{PDVoters: int(c.PdVoters), RegionVoters: int(c.RegionVoters)}
	for _, m := range c.members {
		l.Members = append(l.Members, zones.Member{ID: raftid.StoreID(m.Id), Zone: zone(m), Eligible: zones.Eligible(m.State), Up: c.up[m.Id]})
	}
	if c.Pd != nil {
		pd := Descriptor(c.Pd)
		l.PD = &pd
	}
	for _, g := range c.Regions {
		l.Regions = append(l.Regions, Descriptor(g))
	}
	return l
}

var zoneUnknown = declare("braid_zone_unknown")

// unknownZones keeps a cluster whose zones were never learned from passing as one that survives the loss of any.
func (c *Cluster) unknownZones() []Finding {
	var names []string
	for _, m := range c.reporters {
		if unknown, _ := zoneUnknown.of(m); unknown > 0 {
			names = append(names, name(m))
		}
	}
	if len(names) == 0 || len(c.members) == 1 {
		return nil
	}
	return []Finding{{
		Code: "zone-unknown", Severity: Warning, Area: Placement,
		Summary:  "the zones of " + Count(len(names), "member") + " are unknown, so one zone may hold a group's quorum",
		Evidence: []string{"the pods of " + strings.Join(names, ", ") + " have no zone label"},
		Next: []Step{
			{"Before Kubernetes 1.35, let the chart read the zone from the node.", "helm upgrade RELEASE CHART --reuse-values --set zones.source=node"},
			{"If the nodes have no zones, say so.", "helm upgrade RELEASE CHART --reuse-values --set zones.source=none"},
		},
	}}
}

func (c *Cluster) zoneRisks() (findings []Finding) {
	for _, r := range zones.Assess(c.layout()) {
		f := Finding{Code: "zone-risk", Severity: Warning, Area: Placement, Zone: Printable(r.Zone), Next: []Step{c.zoneRemedy(r.Remedy)}}
		inZone := map[uint64]string{}
		for _, m := range c.members {
			if zone(m) == r.Zone {
				inZone[m.Id] = name(m)
			}
		}
		for _, id := range r.Groups {
			c.addGroup(&f, uint64(id), votersIn(c.byID[uint64(id)], inZone))
		}
		f.Summary = "losing zone " + f.Zone + " would stop all writes"
		if len(f.Regions) == len(r.Groups) && len(f.Regions) < len(c.Regions) {
			f.Summary = fmt.Sprintf("losing zone %s would stop writes in %d of %d regions", f.Zone, len(f.Regions), len(c.Regions))
		}
		findings = append(findings, f)
	}
	return findings
}

func votersIn(g *doctorpb.Group, zone map[uint64]string) string {
	var names []string
	voters := 0
	for _, p := range g.Peers {
		if p.Role == adminpb.Peer_LEARNER {
			continue
		}
		if voters++; zone[p.Store] != "" {
			names = append(names, zone[p.Store])
		}
	}
	slices.Sort(names)
	return fmt.Sprintf("the zone has %d of %s (%s)", len(names), Count(voters, "voter"), strings.Join(names, ", "))
}

func (c *Cluster) zoneRemedy(r zones.Remedy) Step {
	const manual = " See docs/operations/zones.md."
	switch {
	case r == zones.AddZone:
		return Step{"No placement in two zones survives the loss of either. Add members in a third zone." + manual, "braid --join CLIENT_URL --zone ZONE"}
	case r == zones.AddMembers:
		return Step{"The other zones have too few members to hold a majority. Add members there." + manual, "braid --join CLIENT_URL --zone ZONE"}
	case r == zones.StartMembers:
		return Step{"Start or replace the members that are down. The scheduler can then spread the replicas.", "braid store list"}
	case c.SingleGroup:
		return Step{"A membership change is in progress and will fix this.", "braid store list"}
	case c.Scheduler().GetPaused():
		return Step{"The scheduler can fix this with the present members, but it is paused.", "braid scheduler resume"}
	}
	return Step{"The scheduler can fix this with the present members, if their disks have room. Follow its progress.", "braid operator list"}
}
