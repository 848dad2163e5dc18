package main

import (
	"slices"
	"testing"
)

func TestComparisonWithRelease(t *testing.T) {
	ramp := func(peak, last float64) *result { return &result{Steps: []step{{3000, peak}, {9000, last}}} }
	const rate, share = "successful puts from 9000 clients", "share of the peak with 9000 clients"
	released := []*result{ramp(1000, 870), ramp(1000, 500), ramp(1000, 900)}
	elected := ramp(1000, 870)
	elected.Elections = 1
	for name, c := range map[string]struct {
		braid   []*result
		missed  []string
		failure bool
	}{
		"within the tolerance": {[]*result{ramp(1000, 790)}, nil, false},
		"one bad round":        {[]*result{ramp(1000, 100), ramp(1000, 870), ramp(1000, 880)}, nil, false},
		"keeps less":           {[]*result{ramp(1000, 650)}, []string{rate, share}, false},
		"only a higher peak":   {[]*result{ramp(1400, 870)}, []string{share}, false},
		"an election":          {[]*result{elected}, []string{string(unplanned)}, true},
		"an incomplete round":  {[]*result{ramp(1000, 870), {Error: "n1 exited"}}, []string{string(measured)}, true},
	} {
		o := compareWithRelease(input{name: "B"}, c.braid, "0.6", released)
		var missed []string
		for _, r := range o.Rows {
			if r.Missed {
				missed = append(missed, r.Measure)
			}
		}
		if _, err := summarize([]outcome{o}); !slices.Equal(missed, c.missed) || (err != nil) != c.failure {
			t.Errorf("%s: missed %q, failure %v", name, missed, err)
		}
	}
}
