package remote

import (
	"context"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
)

func TestTimeoutsAdaptToASlowStore(t *testing.T) {
	timeouts := newCluster(Config{}, 0).stores[2].service.timeouts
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
	if got := newTimeouts(&Config{ElectionTimeout: 10 * time.Second}).of(1, time.Second); got != 10*time.Second {
		t.Errorf("a timeout of %v with an election timeout of 10s", got)
	}
}

// pageTime is what a page takes at 64 KiB/s. It is far above the longest doubled timeout.
const pageTime = 16 * time.Second

// putEverywhere writes a key, and lets all stores apply it.
func (c *cluster) putEverywhere() {
	c.put('a')
	for _, s := range c.stores {
		s.catchUp()
	}
}

func TestEventsArriveOverNarrowLinks(t *testing.T) {
	w, source, spare := watchRemotely()
	source.eventTime, spare.eventTime = pageTime, pageTime
	const firstTimeout = pollUrgent + pollSlack + 3*pollRetry
	// This outlasts narrowGrace. A poll that is replaced while its response is on the way costs a second response.
	for range 4 {
		w.putEverywhere()
		w.run(firstTimeout + 2*pageTime)
		if err := w.readAll(); err != nil {
			t.Fatal(err)
		}
	}

	// A silent source gets no grace.
	source.eventTime, spare.eventTime = 0, 0
	if w.service.sourceOf(nil) != source.service.cfg.Self {
		source, spare = spare, source
	}
	source.silent = true
	w.putEverywhere()
	w.expect(t, pollUrgent+pollSlack<<stretchMax+3*pollRetry, spare)
}

// A stream ends once its region has counted as leaderless for two seconds or more.
func TestShortElectionOnNarrowLinks(t *testing.T) {
	w, source, spare := watchRemotely()
	source.eventTime, spare.eventTime = pageTime, pageTime
	led := w.service.segments[0].Led
	source.replicas[0].leaderless, spare.replicas[0].leaderless = true, true
	w.run(2 * pollIdle)
	for end := w.now + pageTime; w.now < end; w.run(pollRetry) {
		if led() {
			t.Fatalf("at %v, a lasting outage is hidden", w.now)
		}
	}

	source.replicas[0].leaderless, spare.replicas[0].leaderless = false, false
	w.putEverywhere()
	w.run(reportLife + 3*pollRetry)
	for end := w.now + 2*pageTime; w.now < end; w.run(pollRetry) {
		if !led() {
			t.Fatalf("at %v, the region still counts as having no leader", w.now)
		}
	}
}

func TestOneNarrowSourceIsReplaced(t *testing.T) {
	w, source, spare := watchRemotely()
	source.eventTime = pageTime
	w.putEverywhere()
	w.expect(t, pollUrgent+pollSlack+3*pollRetry, spare)
}

// narrowNetwork takes pageTime for each read.
type narrowNetwork struct{ *cluster }

func (narrowNetwork) Receiving(raftid.StoreID) bool { return true }

func (n narrowNetwork) Call(ctx context.Context, to raftid.StoreID, method uint8, payload []byte, timeout, grace time.Duration) ([]byte, error) {
	n.now += min(timeout+grace, pageTime)
	if timeout+grace < pageTime {
		return nil, context.DeadlineExceeded
	}
	return n.cluster.Call(ctx, to, method, payload, timeout, grace)
}

func TestHistoryArrivesOverNarrowLinks(t *testing.T) {
	c := newCluster(Config{}, 0)
	c.putEverywhere()
	c.run(time.Second)
	service := c.stores[2].service
	service.cfg.Network = narrowNetwork{c}
	events := 0
	err := service.History.Events(t.Context(), 2, 2, []mvcc.Span{{}}, func(*mvcc.Version) error {
		events++
		return nil
	})
	if err != nil || events != 1 {
		t.Fatalf("%d events: %v", events, err)
	}
}
