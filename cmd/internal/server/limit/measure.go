package limit

import (
	"slices"
	"strings"
	"time"

	"braid/cmd/internal/server/usage"
	"braid/cmd/internal/server/usage/usagepb"
)

// measurement has the live bytes of a quota's prefixes. A * lists only its largest children.
type measurement struct {
	sizes   map[string]int64
	partial bool          // a region was missing
	inexact bool          // it has the keys below an inner limit of a child, but perhaps not the others
	unpaced time.Duration // that it took, if it ran at full speed
}

// measure reads the keys below a base that count towards the scan's quota. It leaves out inner limits instead of
// subtracting them, because two scans do not see the same state.
func (s scan) measure(b string, read func(usage.Query) (*usagepb.Report, error), m *measurement) error {
	q := usage.Query{Prefix: []byte(b), LiveOnly: true}
	if s.table[b].star != nil {
		q.Depth, q.Top = 1, usage.TopMax
	}
	var inner []string
	for other := range s.table {
		if other != b && strings.HasPrefix(other, b) {
			inner = append(inner, other)
		}
	}
	slices.Sort(inner)
	for _, other := range inner {
		if n := len(q.Exclude); n > 0 && strings.HasPrefix(other, string(q.Exclude[n-1])) {
			continue
		}
		if q.Exclude = append(q.Exclude, []byte(other)); s.table[other].literal == nil { // a star leaves the keys that are in no child
			if err := s.measure(other, read, m); err != nil {
				return err
			}
		}
	}
	report, err := read(q)
	if err != nil {
		return err
	}
	m.partial = m.partial || len(report.Missing) > 0
	m.inexact = m.inexact || b == s.prefix && report.RestChildren > 0 && q.Depth > 0 && len(m.sizes) > 0
	add := func(prefix []byte, n int64) {
		if at := s.table.match(prefix).size; at.rule != nil && at.Pattern == s.quota.pattern {
			m.sizes[string(at.prefix)] += n
		}
	}
	if q.Depth == 0 {
		add(q.Prefix, report.Total.LiveBytes)
		return nil
	}
	add(q.Prefix, report.DirectBytes)
	for _, child := range report.Children {
		if !child.SingleKey {
			add(child.Prefix, child.LiveBytes)
		}
	}
	return nil
}
