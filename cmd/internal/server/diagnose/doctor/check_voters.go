package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"braid/cmd/internal/rpc/adminpb"
	"braid/pd/placement"
)

// shortfall is the regions that lack voters for one reason.
type shortfall struct {
	byVoters map[int][]uint64
	targets  []string
}

// missingVoters has a finding for each reason why regions have too few voters. A voter that is down is no such reason.
func (c *Cluster) missingVoters() (findings []Finding) {
	if c.Pd == nil {
		return nil
	}
	waits := map[uint64]*adminpb.Wait{}
	for _, w := range c.Scheduler().GetWaits() {
		waits[w.Group] = w
	}
	byReason := map[string]shortfall{}
	for _, g := range c.Regions {
		voters := 0
		for _, p := range g.Peers {
			if p.Role == adminpb.Peer_VOTER || p.Role == adminpb.Peer_INCOMING {
				voters++
			}
		}
		if voters >= int(c.RegionVoters) {
			continue
		}
		reason := cmp.Or(Printable(waits[g.Id].GetReason()), "the placement group's leader gave no reason")
		s := byReason[reason]
		if s.byVoters == nil {
			s.byVoters = map[int][]uint64{}
		}
		s.byVoters[voters] = append(s.byVoters[voters], g.Id)
		if store := waits[g.Id].GetStore(); store != 0 && !slices.Contains(s.targets, c.Name(store)) {
			s.targets = append(s.targets, c.Name(store))
		}
		byReason[reason] = s
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		findings = append(findings, c.describeShortfall(reason, byReason[reason]))
	}
	return findings
}

// describeShortfall lists regions by number of voters, so that the bound on evidence leaves none out.
func (c *Cluster) describeShortfall(reason string, s shortfall) Finding {
	f := Finding{
		Code: "too-few-voters", Severity: Warning, Area: Placement,
		Next: []Step{{"Stop no member until the regions have their voters. See what each waits for.", "braid store list"}},
	}
	for _, voters := range slices.Sorted(maps.Keys(s.byVoters)) {
		var ids []string
		for _, id := range s.byVoters[voters] {
			f.Regions, ids = append(f.Regions, id), append(ids, fmt.Sprint(id))
		}
		f.Evidence = append(f.Evidence, fmt.Sprintf("%d of %d voters in region %s", voters, c.RegionVoters, strings.Join(ids, ", ")))
	}
	if len(s.targets) > 0 {
		f.Evidence = append(f.Evidence, "waiting for "+strings.Join(slices.Sorted(slices.Values(s.targets)), ", "))
	}
	f.Summary = "too few voters in " + Count(len(f.Regions), "region") + ": " + reason
	if reason == placement.WaitNoSpace || reason == placement.WaitNoStore {
		f.Next = append(f.Next, Step{"Start the members that are down, free disk space, or add a member (docs/operations/grow.md).", "etcdctl member list -w table"})
		if len(s.byVoters[1]) > 0 { // the only copy, and nothing will change that
			f.Severity = Critical
		}
	}
	return f
}
