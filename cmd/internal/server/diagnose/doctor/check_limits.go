package doctor

import "braid/cmd/internal/server/limit/limitpb"

// malformedLimits reports the limits that PD's leader ignores. It has escaped their names.
func (c *Cluster) malformedLimits() []Finding {
	for _, m := range c.reporters {
		if ignored := m.Report.IgnoredLimits; len(ignored) > 0 {
			return []Finding{{
				Code: "malformed-limit", Severity: Warning, Area: MVCC, Summary: "the cluster ignores " + Count(len(ignored), "malformed limit"), Evidence: ignored,
				Next: []Step{{"Set each again, or remove it by its name with the quotes.", "braid limit remove NAME"}},
			}}
		}
	}
	return nil
}

// fullPrefixes reports the prefixes that have reached their quota. All nodes know the same ones.
func (c *Cluster) fullPrefixes() []Finding {
	for _, m := range c.reporters {
		if full := m.Report.FullPrefixes; len(full) > 0 {
			return []Finding{{
				Code: "prefix-full", Severity: Warning, Area: MVCC, Summary: "a full prefix refuses new keys", Evidence: full,
				Next: []Step{{"Find keys to delete.", "braid usage --depth 3"}, {"Or raise the quota.", "braid limit set PREFIX --size SIZE"}},
			}}
		}
	}
	return nil
}

const (
	// A tenant is near a limit from nearLimit of it, as in the alert BraidPrefixNearlyFull.
	nearLimit = 0.8
	// waitsMin per second tell a tenant that its rate holds back from one whose bursts wait now and then.
	waitsMin = 1
	// A tenant that is behindMax seconds behind its rate would have its next large request refused.
	behindMax = 5
)

// tenants reports the prefixes that their rate slows or refuses, and those that are nearly full.
func (c *Cluster) tenants() (findings []Finding) {
	var reports [][]*limitpb.Tenant
	for _, m := range c.reporters {
		reports = append(reports, m.Report.Tenants)
	}
	var throttled, nearlyFull []string
	for _, t := range limitpb.MergeTenants(reports...) {
		if t.RefusedPerSecond >= limitpb.Noticeable || t.SecondsBehind() >= behindMax || t.WaitedPerSecond >= waitsMin && t.RateUsed() >= nearLimit {
			throttled = append(throttled, t.Describe())
		}
		if used := t.QuotaUsed(); used >= nearLimit && used < 1 {
			nearlyFull = append(nearlyFull, t.Describe())
		}
	}
	if len(throttled) > 0 {
		findings = append(findings, Finding{
			Code: "tenant-throttled", Severity: Warning, Area: MVCC, Summary: "a tenant is held back by its rate", Evidence: throttled,
			Next: []Step{{"See which of its prefixes is busy.", "braid usage --depth 3"}, {"Or raise the rate.", "braid limit set PREFIX --rate RATE"}},
		})
	}
	if len(nearlyFull) > 0 {
		findings = append(findings, Finding{
			Code: "prefix-nearly-full", Severity: Warning, Area: MVCC, Summary: "a prefix is close to its quota", Evidence: nearlyFull,
			Next: []Step{{"Find keys to delete.", "braid usage --depth 3"}, {"Or raise the quota.", "braid limit set PREFIX --size SIZE"}},
		})
	}
	return findings
}
