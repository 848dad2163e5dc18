package load

import (
	"fmt"
	"slices"
	"testing"
)

// smallClusterRelief is the relief of writes on three stores, where a split gains least.
const smallClusterRelief = 0.1

func TestDivide(t *testing.T) {
	key := func(n int) []byte { return fmt.Appendf(nil, "%04d", n) }
	scattered := func(i int) int { return i * 37 % 100 }
	hotShare := func(percent int) func(int) Request {
		return func(i int) Request {
			if i%101 < percent {
				return Request{First: key(50)}
			}
			return Request{First: key(scattered(i))}
		}
	}
	for name, c := range map[string]struct {
		n       int
		request func(i int) Request
		want    string
	}{
		"uniform":            {4000, func(i int) Request { return Request{First: key(scattered(i))} }, "SPLIT [0025 0050 0075]"},
		"hot key":            {4000, hotShare(97), "HOT_KEY [0050]"},
		"hot key and others": {4000, hotShare(60), "SPLIT [0050 0051]"},
		"append":             {4000, func(i int) Request { return Request{First: key(i)} }, "APPEND_POINT [3500]"},
		"prepend":            {4000, func(i int) Request { return Request{First: key(3999 - i)} }, "APPEND_POINT [0500]"},
		"two append points":  {4000, func(i int) Request { return Request{First: key(i%2*5000 + i)} }, "SPLIT [5001]"},
		"wide transactions":  {4000, func(i int) Request { return Request{First: key(scattered(i)), Last: key(scattered(i) + 50)} }, "SPANNING []"},
		"full scans":         {4000, func(int) Request { return Request{Op: Scan, First: key(0), Last: key(99)} }, "SPANNING []"},
		"few requests":       {20, hotShare(0), "NO_KEY []"},
		"no requests":        {0, nil, "NO_KEY []"},
	} {
		var sample []Request
		for i := range c.n {
			sample = append(sample, c.request(i))
		}
		resp := Divide(sample, 4, smallClusterRelief)
		if got := fmt.Sprintf("%v %s", resp.Outcome, resp.Keys); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestSampleIsBoundedAndSeesPeriodicLoad(t *testing.T) {
	const period, requests = 8, 16 * SampleMax
	var m Meter
	m.StartSample(period * SampleMax)
	for i := range requests {
		if m.Count(Read, 1) {
			m.Record(Request{First: []byte{byte(i % period)}})
		}
	}
	sample := m.EndSample()
	if keys := Divide(sample, period, smallClusterRelief).Keys; len(sample) != SampleMax || len(keys) < period-2 {
		t.Errorf("%d requests were sampled, and divided at %v", len(sample), keys)
	}
	if got := m.Take(); got != [NumKinds]uint64{Read: requests} || m.Count(Read, 1) {
		t.Errorf("counted %v, or still sampling", got)
	}
}

// Kubernetes' small lease updates outnumber its large node updates, and yet are the smaller part of the load.
func TestPartsHaveEqualUnits(t *testing.T) {
	for _, nodeUnits := range []int{1, 8, 300} {
		var m Meter
		m.StartSample(0)
		var all []Request
		for i := range 4000 {
			r := Request{First: fmt.Appendf(nil, "/leases/%03d", i*7%997), Units: 1}
			if i%5 == 0 {
				r = Request{First: fmt.Appendf(nil, "/nodes/%03d", i*7%997), Units: nodeUnits}
			}
			if m.Count(Write, r.Units) {
				m.Record(r)
			}
			all = append(all, r)
		}
		keys := Divide(m.EndSample(), 4, largeClusterRelief).Keys
		units, total := make([]int, len(keys)+1), 0
		for _, r := range all {
			units[keyList(keys).through(r.First)] += r.Units
			total += r.Units
		}
		if len(keys) != 3 || slices.Max(units) > total*3/10 {
			t.Errorf("with nodes of %d units, the parts have %v at %q", nodeUnits, units, keys)
		}
	}
}
