package host

import (
	"testing"
	"time"
)

func TestGCPause(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct {
		chunk, running time.Duration
		urgent         bool
		want           time.Duration
	}{
		"a fifth of a core":         {50 * ms, 0, false, 200 * ms},
		"after a stalled chunk":     {10 * time.Second, 10 * time.Second, false, 500 * ms},
		"urgent":                    {50 * ms, time.Second, true, 20 * ms},
		"behind":                    {10 * ms, 15 * time.Second, false, 15 * ms},
		"further behind and urgent": {8 * ms, 30 * time.Second, true, 2 * ms},
		"far behind":                {5 * ms, 35 * time.Second, false, 0},
		"behind for ever":           {5 * ms, 1000 * time.Hour, false, 0},
	} {
		if got := (GCPace{CPUs: 2}).Pause(tc.chunk, tc.running, tc.urgent); got != tc.want {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}

func TestGCPaceFollowsTheCores(t *testing.T) {
	const ms = time.Millisecond
	for cpus, want := range map[float64][2]time.Duration{0.5: {40 * ms, 10 * ms}, 4: {15 * ms, 0}, 10: {0, 0}, 64: {0, 0}} {
		p := GCPace{cpus}
		if got := [2]time.Duration{p.Pause(10*ms, 0, false), p.Pause(10*ms, 0, true)}; got != want {
			t.Errorf("%v cores: gentle and urgent pauses %v, want %v", cpus, got, want)
		}
	}
}
