package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

const quotaShare = 0.85

var raiseQuota = Step{"Find large key ranges to delete, or raise --quota-backend-bytes.", "braid region list"}

// alarms gives one finding for each cause. Members hold the same data, so they fill their quotas together, and those
// that reach them raise NOSPACE.
func (c *Cluster) alarms() (findings []Finding) {
	var types []string
	raisers := map[string][]string{}
	for _, a := range c.Alarms() {
		if c.isFence(a) {
			findings = append(findings, fenceFinding(a))
			continue
		}
		if raisers[a.Type] == nil {
			types = append(types, a.Type)
		}
		raisers[a.Type] = append(raisers[a.Type], c.Name(a.Member))
	}
	quotas := c.fullQuotas()
	for _, kind := range types {
		names := slices.Sorted(slices.Values(raisers[kind]))
		f := Finding{
			Code: "alarm", Severity: Critical, Area: MVCC, Node: soleName(names), Summary: "the " + kind + " alarm is raised: writes are refused",
			Evidence: []string{"raised for " + strings.Join(names, ", ")}, Next: []Step{readLog(names[0])},
		}
		if kind == "NOSPACE" {
			f.Area, f.space, f.Next = Disk, true, append(compactSteps(c.newest()), Step{"Return free space to the file system.", "etcdctl defrag --cluster"})
			if slices.ContainsFunc(quotas.names(), func(name string) bool { return slices.Contains(names, name) }) {
				f.Evidence, f.Next = append(f.Evidence, quotas.evidence()...), append(f.Next, raiseQuota)
				quotas = fullQuotas{}
			}
		}
		if !slices.ContainsFunc(c.Alarms(), c.isFence) { // the command lifts all alarms
			f.Next = append(f.Next, Step{"Once the cause is fixed, allow writes again.", "etcdctl alarm disarm"})
		}
		findings = append(findings, f)
	}
	if names := quotas.names(); len(names) > 0 {
		findings = append(findings, Finding{
			Code: "quota-nearly-full", space: true, Severity: Warning, Area: MVCC, Node: soleName(names), Summary: quotas.summary(),
			Evidence: quotas.evidence(), Next: append(compactSteps(c.newest()), raiseQuota),
		})
	}
	return findings
}

// soleName returns the node of a finding, which is none if it concerns several.
func soleName(names []string) string {
	if len(names) != 1 {
		return ""
	}
	return names[0]
}

// fullQuotas are the members that have reached their storage quotas, and those that are near them.
type fullQuotas struct{ over, near []*doctorpb.Member }

func quotaUsed(m *doctorpb.Member) float64 {
	return float64(m.Report.Storage.LogicalBytes) / float64(m.Report.Storage.QuotaBytes)
}

func (c *Cluster) fullQuotas() (q fullQuotas) {
	for _, m := range c.reporters {
		switch {
		case m.Report.Storage.GetQuotaBytes() == 0:
		case quotaUsed(m) >= 1:
			q.over = append(q.over, m)
		case quotaUsed(m) >= quotaShare:
			q.near = append(q.near, m)
		}
	}
	return q
}

func namesOf(members []*doctorpb.Member) (names []string) {
	for _, m := range members {
		names = append(names, name(m))
	}
	return names
}

func (q fullQuotas) names() []string { return namesOf(slices.Concat(q.over, q.near)) }

func (q fullQuotas) summary() string {
	members, relation := q.near, "near"
	if len(q.over) > 0 {
		members, relation = q.over, "over"
	}
	if len(members) == 1 {
		return fmt.Sprintf("%s is %s its storage quota", name(members[0]), relation)
	}
	return fmt.Sprintf("%d members are %s their storage quotas", len(members), relation)
}

func (q fullQuotas) evidence() (lines []string) {
	describe := func(relation string, members []*doctorpb.Member) {
		if len(members) == 0 {
			return
		}
		fullest := slices.MaxFunc(members, func(a, b *doctorpb.Member) int { return cmp.Compare(quotaUsed(a), quotaUsed(b)) })
		lines = append(lines, fmt.Sprintf("%s the storage quota: %s; %s holds %s of %s", relation, strings.Join(namesOf(members), ", "),
			name(fullest), humanize.IBytes(fullest.Report.Storage.LogicalBytes), humanize.IBytes(fullest.Report.Storage.QuotaBytes)))
	}
	describe("over", q.over)
	describe("near", q.near)
	return lines
}
