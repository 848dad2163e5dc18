package doctor

import (
	"strings"
	"testing"

	"braid/cmd/internal/rpc/adminpb"
)

func TestZoneFindings(t *testing.T) {
	for _, tc := range []struct {
		name, zones     string
		change          func(fixture)
		summary, advice string // of the last finding
	}{
		{"spread", "abcab", func(fixture) {}, "", ""},
		{"one zone", "aaaaa", func(fixture) {}, "", ""},
		{"placement group", "aabac", func(fixture) {}, "losing zone a would stop all writes", "The scheduler can fix this"},
		{"one region", "abcaa", func(fixture) {}, "losing zone a would stop writes in 1 of 2 regions", "The scheduler can fix this"},
		{"paused", "abcaa", func(s fixture) { s.node(1).Scheduler = &adminpb.SchedulerStatusResponse{Paused: true} }, "1 of 2 regions", "it is paused"},
		{"two zones", "aabaa", func(fixture) {}, "losing zone a would stop all writes", "third zone"},
		{"five voters", "aabac", func(s fixture) { s.PdVoters = 5 }, "all writes", "too few members"},
		{"last known zone", "abcaa", func(s fixture) { s.Members[4].Zone = "a"; s.kill(5) }, "1 of 2 regions", "The scheduler can fix this"},
		{"third zone down", "abcaa", func(s fixture) { s.kill(2) }, "1 of 2 regions", "Start or replace"},
	} {
		s := healthy()
		for i, m := range s.Members {
			m.Report.Zone = tc.zones[i : i+1]
		}
		tc.change(s)
		findings := Diagnose(s.Survey).Findings
		if tc.summary == "" || len(findings) == 0 {
			if tc.summary != "" || len(findings) > 0 {
				t.Errorf("%s: got %+v", tc.name, findings)
			}
			continue
		}
		f := findings[len(findings)-1]
		if f.Code != "zone-risk" || f.Zone != "a" || !strings.Contains(f.Summary, tc.summary) || !strings.Contains(f.Next[0].Advice, tc.advice) ||
			!strings.Contains(f.Evidence[0], "the zone has 2 of 3 voters") {
			t.Errorf("%s: got %+v", tc.name, f)
		}
	}
}
