package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"braid/cmd/internal/diagnose/doctor/doctorpb"
	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
)

var (
	probationLeft = map[statspb.Unfitness_Cause]series{
		statspb.Unfitness_RESTARTS: declare(`braid_probation_remaining_seconds{cause="restarts"}`),
		statspb.Unfitness_BLOCKED:  declare(`braid_probation_remaining_seconds{cause="blocked"}`),
		statspb.Unfitness_SLOW:     declare(`braid_probation_remaining_seconds{cause="slow"}`),
	}
	probationRoundTrip = declare("braid_probation_round_trip_seconds")
)

// probation returns nil unless a member is known to be on probation. A member reports one cause at most.
func probation(m *doctorpb.Member) *statspb.Unfitness {
	for cause, remaining := range probationLeft {
		left, known := remaining.of(m)
		if !known || left <= 0 {
			continue
		}
		u := &statspb.Unfitness{Cause: cause, SecondsLeft: left}
		if roundTrip, known := probationRoundTrip.of(m); known {
			u.QuorumSeconds = float32(roundTrip)
		}
		return u
	}
	return nil
}

// unfitMember reports a member that runs, but gets no leaders.
func unfitMember(m *doctorpb.Member) *Finding {
	u := probation(m)
	if u == nil {
		return nil
	}
	left := time.Duration(u.SecondsLeft) * time.Second
	f := &Finding{
		Code: "unfit-member", Severity: Warning, Area: Raft, Summary: name(m) + " " + placement.DescribeUnfitness(u),
		Evidence: []string{
			fmt.Sprintf("it is on probation for another %v, or longer if the cause returns", left),
			"it votes and serves its clients, but leads only if no other member can, or if half of them are on probation",
		},
		Next: []Step{{"Check the distance, bandwidth and load of its links to the other members.", "etcdctl member list --consistency=s -w table"}},
	}
	if u.Cause == statspb.Unfitness_RESTARTS {
		f.Evidence = append(f.Evidence, "the PD leader has seen at least two restarts, planned or not, within ten minutes")
		f.Next = []Step{readLog(name(m))}
		f.Next[0].Advice = "Find out on " + name(m) + " why its process ends."
	}
	return f
}

// blockedData reports a member whose heartbeats arrive, while its entries do not.
func (c *Cluster) blockedData(m *doctorpb.Member) *Finding {
	if len(m.Report.BlockedTo) == 0 {
		return nil
	}
	return &Finding{
		Code: "blocked-data", Severity: Warning, Area: Raft,
		Summary:  fmt.Sprintf("data from %s does not reach %s", name(m), Count(len(m.Report.BlockedTo), "running peer")),
		Evidence: []string{"its connection for Raft's entries to " + c.names(m.Report.BlockedTo) + " has delivered nothing for seconds, although probes pass"},
		Next:     []Step{{"Check proxies, firewalls and the bandwidth between these peer URLs.", "etcdctl member list --consistency=s -w table"}},
	}
}

// largePackets attributes each path that loses large packets to the end that has more such paths. The member at fault
// often counts as down, and has no report.
func (c *Cluster) largePackets() (findings []Finding) {
	others := map[uint64][]uint64{}
	for _, m := range c.reporters {
		for _, peer := range m.Report.LargePacketsLost {
			if !slices.Contains(others[m.Id], peer) {
				others[m.Id], others[peer] = append(others[m.Id], peer), append(others[peer], m.Id)
			}
		}
	}
	for _, m := range c.members {
		ends := slices.DeleteFunc(slices.Clone(others[m.Id]), func(peer uint64) bool {
			return len(others[peer]) > len(others[m.Id]) || len(others[peer]) == len(others[m.Id]) && peer < m.Id
		})
		if len(ends) == 0 {
			continue
		}
		findings = append(findings, Finding{
			Code: "large-packets-lost", Severity: Warning, Area: Raft, Node: name(m),
			Summary:  fmt.Sprintf("large packets are lost between %s and %s", name(m), c.names(ends)),
			Evidence: []string{"connections open, and fall silent at their first message of 9 KiB; that is the sign of a wrong MTU"},
			Next:     []Step{{"On " + name(m) + ", compare the interface's MTU with what the path carries, and let ICMP through.", "ip link show"}},
		})
	}
	return findings
}

func (c *Cluster) names(stores []uint64) string {
	var names []string
	for _, id := range stores {
		names = append(names, c.Name(id))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}
