package pd

import (
	"testing"
	"time"
)

func TestPacerRestsAfterCrowdedRounds(t *testing.T) {
	for _, c := range []struct {
		crowded    bool
		took, want time.Duration
	}{
		{false, time.Second, 0},
		{true, restMin / 2, 0},
		{true, time.Millisecond, time.Millisecond},
		{true, time.Second, restMax},
	} {
		var now, timers, reported, waited time.Duration
		p := pacer{
			cfg:     &Config{Now: func() time.Duration { return now }, Pacing: Pacing{After: func(d time.Duration, _ func()) { timers += d }}},
			delayed: func(d time.Duration) { reported += d },
		}
		p.begin()
		now += c.took
		for p.end(c.crowded); p.hold(); now += time.Microsecond {
			waited += time.Microsecond
		}
		p.begin()
		if waited != c.want || timers != c.want || reported != c.want {
			t.Errorf("%+v: waited %v, set timers for %v, reported %v", c, waited, timers, reported)
		}
	}
}
