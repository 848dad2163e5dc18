package transport

import (
	"testing"
	"time"
)

func TestBacklogIsWhatDistanceDoesNotExplain(t *testing.T) {
	const ms, mib = time.Millisecond, 1 << 20
	for name, c := range map[string]struct {
		perSecond  uint64
		roundTrips []time.Duration // a second apart
		want       uint64
	}{
		"a full link":               {4 * mib, []time.Duration{ms, 251 * ms, 251 * ms}, mib},
		"a far peer":                {4 * mib, []time.Duration{250 * ms, 250 * ms, 250 * ms}, 0},
		"one late ping":             {4 * mib, []time.Duration{ms, ms, 251 * ms}, 0},
		"a queue that has emptied":  {4 * mib, []time.Duration{ms, 251 * ms, 251 * ms, ms}, 0},
		"delays with little to say": {4 << 10, []time.Duration{ms, 251 * ms, 251 * ms}, 1 << 10},
	} {
		var m backlogMeter
		var got uint64
		for i, took := range c.roundTrips {
			got = m.observe(time.Duration(i+1)*time.Second, took, 7*mib+uint64(i)*c.perSecond)
		}
		if got != c.want {
			t.Errorf("%s: %d bytes, want %d", name, got, c.want)
		}
	}
}
