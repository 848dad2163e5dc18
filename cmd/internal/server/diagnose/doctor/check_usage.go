package doctor

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/usage/usagepb"
)

// usageStep comes before the advice to compact, which cannot be undone and frees nothing of live keys.
var usageStep = Step{
	"See what takes the space. A compaction frees only history; otherwise delete keys or add space. See docs/operations/disk-space.md#recover-from-nospace.",
	"braid usage --depth 2",
}

// LacksSpace reports whether a survey has a finding that should name prefixes.
func LacksSpace(s *doctorpb.Survey) bool {
	return slices.ContainsFunc(Diagnose(s).Findings, func(f Finding) bool { return f.space })
}

// usage names the largest and the busiest prefix.
func (c *Cluster) usage() (evidence []string) {
	if c.UsageError != "" {
		return []string{"the largest prefix is unknown: " + Printable(c.UsageError)}
	}
	if len(c.Usage) != 2 || len(c.Usage[0].Children) == 0 || len(c.Usage[1].Children) == 0 {
		return nil
	}
	size := func(r *usagepb.Row) float64 { return float64(r.LiveBytes + r.HistoryBytes) }
	r := narrowest(c.Usage[0].Children[0], c.Usage[1].Children[0], size)
	evidence = []string{fmt.Sprintf("the largest prefix is %s, with %s live and %s of history", quoteKey(r.Prefix), humanize.IBytes(uint64(r.LiveBytes)), humanize.IBytes(uint64(r.HistoryBytes)))}
	if len(c.Usage[0].Missing)+len(c.Usage[1].Missing) > 0 {
		evidence[0] += ", apart from unavailable ranges"
	}
	if r := narrowest(c.Usage[0].Busiest, c.Usage[1].Busiest, func(r *usagepb.Row) float64 { return r.Reads + r.Writes }); r != nil {
		evidence = append(evidence, fmt.Sprintf("the busiest prefix is %s, with %.0f writes and %.0f reads a second", quoteKey(r.Prefix), r.Writes, r.Reads))
	}
	return evidence
}

// narrowest prefers the second level, such as /registry/events/, if it accounts for a tenth of the first.
func narrowest(outer, inner *usagepb.Row, measure func(*usagepb.Row) float64) *usagepb.Row {
	if outer != nil && inner != nil && !inner.SingleKey && bytes.HasPrefix(inner.Prefix, outer.Prefix) && 10*measure(inner) >= measure(outer) {
		return inner
	}
	return outer
}
