package main

import (
	"slices"
	"testing"
	"time"
)

func TestWindowsCountFromWhenARequestWasDue(t *testing.T) {
	began := time.Unix(1000, 0)
	latencies := []latency{{began.Add(-time.Second), time.Hour}}
	for i := range 200 {
		due := began.Add(time.Duration(i) * window / 100)
		latencies = append(latencies, latency{due, time.Duration(i+1) * time.Second})
	}
	if got := windowP99s(latencies, began, began.Add(window+time.Second)); !slices.Equal(got, []float64{99, 199}) {
		t.Errorf("the windows have %v", got)
	}
}

func TestJudgeImpacts(t *testing.T) {
	for _, c := range []struct {
		name           string
		change         func(*impact)
		missed, failed bool
	}{
		{"at the limits", func(*impact) {}, false, false},
		{"a slow median window", func(m *impact) { m.Windows[1] = 3.1 }, true, false},
		{"a slow worst window", func(m *impact) { m.Windows[2] = 11 }, true, false},
		{"a long operation", func(m *impact) { m.Seconds = 31 }, true, false},
		{"a repair in time", func(m *impact) { m.Repair, m.Seconds = true, 15 }, false, false},
		{"a long repair", func(m *impact) { m.Repair, m.Seconds = true, 16 }, false, true},
		{"a failed request", func(m *impact) { m.Failures.Errors = map[string]int{"refused": 1} }, false, true},
	} {
		own := impact{System: braid, Clients: true, Seconds: 30, Before: 1, Windows: []float64{1, 3, 10}}
		c.change(&own)
		misses, err := judgeImpacts([]impact{own, {System: "previous", Clients: true, Seconds: 10, Before: 1, Windows: []float64{99}}})
		if len(misses) > 0 != c.missed || err != nil != c.failed {
			t.Errorf("%s: %q, %v", c.name, misses, err)
		}
	}
}
