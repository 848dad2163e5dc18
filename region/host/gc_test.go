package host

import (
	"testing"
	"time"

	"braid/mvcc"
	"braid/region/pin"
)

// GC lags behind each compaction by the grace period, however frequent they are, unless a caller waits for it.
func TestGCThreshold(t *testing.T) {
	const grace = 5 * time.Second
	var c collector
	for s := range 100 { // one compaction a second, at revisions 10, 20, 30 ...
		got := c.due(mvcc.Revision(10*(s+1)), time.Duration(s)*time.Second, grace)
		if age := s + 1 - int(got)/10; age < 5 && got > 0 || age > 10 {
			t.Fatalf("after %d seconds the threshold is %d seconds old", s, age)
		}
	}
	const last = 200 * time.Second
	c.due(1000, last, grace)
	if got := c.due(1000, last+grace, grace); got != 1000 {
		t.Errorf("idle threshold = %d, want 1000", got)
	}
	c.urgent = 2000
	for range 2 {
		if got := c.due(2500, last, grace); got != 2000 {
			t.Errorf("expedited threshold = %d, want 2000", got)
		}
	}
}

func TestPinsLimitCollection(t *testing.T) {
	pins := pin.NewTable(localStore, time.Minute)
	s := newTestStore(t, Config{GC: GCOptions{Pins: pins}})
	s.gc.urgent = 100 // no grace period
	expect := func(when string, want mvcc.Revision) {
		t.Helper()
		if got, _, err := s.Collect(t.Context(), 100, 0); err != nil || got != want {
			t.Errorf("%s: threshold %d, %v; want %d", when, got, err, want)
		}
	}
	expect("before a poll", 0)
	release := pins.Pin(30)
	pins.Advance(100, []pin.Report{{Store: 1, Oldest: 50}}, false, 0)
	expect("local pin", 30)
	release()
	pins.Advance(100, []pin.Report{{Store: 1, Oldest: 50}}, false, 0)
	expect("remote pin", 50)
	pins.Advance(100, []pin.Report{{Store: 1}}, false, 0)
	expect("no pin", 100)
}
