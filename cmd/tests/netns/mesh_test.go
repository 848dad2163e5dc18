package netns

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestSchedule(t *testing.T) {
	now := time.Unix(1000, 0)
	// send offers 1,000 packets of 1,000 bytes at once.
	send := func(l Link) (delivered int, last time.Duration) {
		w := &wire{random: rand.New(rand.NewPCG(1, 2))}
		for range 1000 {
			if due, ok := w.schedule(&l, now, 1000); ok {
				delivered, last = delivered+1, due.Sub(now)
			}
		}
		return delivered, last
	}
	for _, tc := range []struct {
		link      Link
		delivered int
		last      time.Duration
	}{
		{Link{}, 1000, 0},
		{Link{Loss: 1}, 0, 0},
		{Link{Delay: time.Second}, 1000, time.Second},
		{Link{HoldUntil: now.Add(4 * time.Second)}, 1000, 4 * time.Second},
		{Link{BytesPerSecond: 1_000_000, Delay: time.Second}, 101, 1101 * time.Millisecond},
	} {
		if delivered, last := send(tc.link); delivered != tc.delivered || last != tc.last {
			t.Errorf("%+v: %d packets by %v, want %d by %v", tc.link, delivered, last, tc.delivered, tc.last)
		}
	}
	if delivered, _ := send(Link{Loss: 0.1}); delivered < 870 || delivered > 930 {
		t.Errorf("%d of 1000 packets survive a loss of 10%%", delivered)
	}
}

func TestSharedRate(t *testing.T) {
	now := time.Unix(1000, 0)
	for shared, want := range map[bool]time.Duration{false: time.Millisecond, true: 51 * time.Millisecond} {
		busyUntil := new(time.Time)
		bulk, other := &wire{sharedBusyUntil: busyUntil}, &wire{sharedBusyUntil: busyUntil}
		link := &Link{BytesPerSecond: 1_000_000, Shared: shared}
		bulk.schedule(link, now, 50_000)
		if due, _ := other.schedule(link, now, 1000); due.Sub(now) != want {
			t.Errorf("shared %v: a packet to another receiver takes %v, want %v", shared, due.Sub(now), want)
		}
	}
}
