package region

import (
	"errors"
	"testing"

	"braid/region/regionpb"
)

// The new region would have no leader until the quorum has caught up (Z4).
func TestSplitWaitsForALaggingQuorum(t *testing.T) {
	const waitTicks = 20
	l := newLone(t, func(c *Config) { c.Limits.LockWaitTicksMax = waitTicks })
	tick := func() {
		l.r.Tick()
		l.work()
	}
	l.log.stuck = true
	l.load(10)
	for range 30 {
		tick()
	}
	var results []error
	last := l.log.LastIndex()
	l.r.Split(&Split{Key: []byte("c"), Child: 99, Reply: func(err error) { results = append(results, err) }})
	for range waitTicks {
		if tick(); len(results) > 0 || l.log.LastIndex() != last {
			t.Fatalf("the split did not wait: results %v, and %d new entries", results, l.log.LastIndex()-last)
		}
	}
	if tick(); len(results) != 1 || !errors.Is(results[0], regionpb.ErrorOf(regionpb.TooManyRequests)) {
		t.Errorf("got %v, want one refusal", results)
	}
}
