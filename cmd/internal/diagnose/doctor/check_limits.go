package doctor

// malformedLimits reports the limits that PD's leader ignores. It has escaped their names.
func (c *Cluster) malformedLimits() []Finding {
	for _, m := range c.reporters {
		if ignored := m.Report.IgnoredLimits; len(ignored) > 0 {
			return []Finding{{
				Code: "malformed-limit", Severity: Warning, Area: MVCC, Summary: "the cluster ignores " + Count(len(ignored), "malformed limit"), Evidence: ignored,
				Next: []Step{{"Set each again, or give its name with the quotes to braid limit remove.", "braid limit list"}},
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
				Next: []Step{{"Find keys to delete.", "braid usage --depth 3"}, {"Or raise the quota with braid limit set.", "braid limit list"}},
			}}
		}
	}
	return nil
}
