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
		"a fifth of a core":     {50 * ms, time.Second, false, 200 * ms},
		"after a stalled chunk": {10 * time.Second, 10 * time.Second, false, 500 * ms},
		"urgent":                {50 * ms, time.Second, true, 20 * ms},
		"behind":                {5 * ms, time.Minute, false, 5 * ms},
	} {
		if got := GCPause(tc.chunk, tc.running, tc.urgent); got != tc.want {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}
