package remote

import (
	"slices"
	"testing"
	"time"
)

func TestTimeoutsAdaptToANarrowLink(t *testing.T) {
	timeouts := newTimeouts(time.Second)
	var got []time.Duration
	for _, needed := range []time.Duration{3, 3, 3, 3, 0, 0, 0} {
		timeout := timeouts.of(1, time.Second)
		got = append(got, timeout/time.Second)
		timeouts.observe(1, min(needed*time.Second, timeout), timeout)
		if other := timeouts.of(2, time.Second); other != time.Second {
			t.Fatalf("another store's timeout is %v", other)
		}
	}
	if want := []time.Duration{1, 2, 4, 4, 4, 2, 1}; !slices.Equal(got, want) {
		t.Errorf("timeouts of %d seconds, want %d", got, want)
	}
	if got := newTimeouts(10*time.Second).of(1, time.Second); got != 10*time.Second {
		t.Errorf("a timeout of %v with an election timeout of 10s", got)
	}
}
