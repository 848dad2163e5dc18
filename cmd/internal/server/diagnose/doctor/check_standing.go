package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
)

var (
	penaltyLeft = map[statspb.LastChoice_Cause]series{
		statspb.LastChoice_RESTARTS: declare(`braid_probation_remaining_seconds{cause="restarts"}`),
		statspb.LastChoice_BLOCKED:  declare(`braid_probation_remaining_seconds{cause="blocked"}`),
		statspb.LastChoice_SLOW:     declare(`braid_probation_remaining_seconds{cause="slow"}`),
	}
	configuredLastChoice = map[statspb.LastChoice_Cause]series{
		statspb.LastChoice_DECLARED:     declare(`braid_last_choice_configured{cause="declared"}`),
		statspb.LastChoice_LONG_TIMEOUT: declare(`braid_last_choice_configured{cause="election_timeout"}`),
	}
	slowRoundTrip  = declare("braid_probation_round_trip_seconds")
	transferUndone = declare("braid_last_choice_transfer_undone")
)

// causeOf returns the cause whose series is above zero, and its value. A member reports one cause at most.
func causeOf(m *doctorpb.Member, causes map[statspb.LastChoice_Cause]series) (_ statspb.LastChoice_Cause, value float64, found bool) {
	for cause, s := range causes {
		if value, known := s.of(m); known && value > 0 {
			return cause, value, true
		}
	}
	return 0, 0, false
}

func hasUndoneTransfer(m *doctorpb.Member) bool {
	undone, known := transferUndone.of(m)
	return known && undone > 0
}

// faultyLastChoice reports a member that a fault has made a last choice.
func faultyLastChoice(m *doctorpb.Member) *Finding {
	cause, left, found := causeOf(m, penaltyLeft)
	if !found {
		return nil
	}
	u := &statspb.LastChoice{Cause: cause}
	if roundTrip, known := slowRoundTrip.of(m); known {
		u.QuorumSeconds = float32(roundTrip)
	}
	f := &Finding{
		Code: "unfit-member", Severity: Warning, Area: Raft, Summary: name(m) + " " + placement.DescribeLastChoice(u),
		Evidence: []string{
			fmt.Sprintf("it is a last choice for another %v, or longer if the cause returns", time.Duration(left)*time.Second),
			"it still votes and serves its clients, and leads if no other member can",
			"such a fault is ignored while half of the members have one",
		},
		Next: []Step{{"Check the distance, bandwidth and load of its links to the other members.", "etcdctl member list --consistency=s -w table"}},
	}
	switch cause {
	case statspb.LastChoice_RESTARTS:
		f.Evidence = append(f.Evidence, "at least two of its runs within ten minutes ended without a planned stop")
		f.Next = []Step{readLog(name(m))}
		f.Next[0].Advice = "Find out on " + name(m) + " why its process ends."
	case statspb.LastChoice_SLOW:
		f.Next[0].Advice += " If it is far away on purpose, restart it with --last-choice."
	}
	if hasUndoneTransfer(m) {
		f.Evidence = append(f.Evidence, "for that reason it has passed on the leadership that was transferred to it")
	}
	return f
}

// undoneTransfer explains why leadership has left a member whose flags make it a last choice. Being one is no finding.
func undoneTransfer(m *doctorpb.Member) *Finding {
	cause, _, found := causeOf(m, configuredLastChoice)
	if !found || !hasUndoneTransfer(m) {
		return nil
	}
	return &Finding{
		Code: "transfer-undone", Severity: Warning, Area: Raft,
		Summary: name(m) + " has passed on the leadership that was transferred to it",
		Evidence: []string{
			"it " + placement.DescribeLastChoice(&statspb.LastChoice{Cause: cause}) + ", so it is a last choice and leads only if no other member can",
			"this finding ends ten minutes after the transfer",
		},
		Next: []Step{{"Nothing needs repair. If " + name(m) + " is to lead, restart it without that setting. This shows who leads now:", "etcdctl endpoint status --cluster -w table"}},
	}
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
