package remote

import (
	"testing"
	"time"

	"braid/internal/testonly/mutant"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// spanning returns a watch of all keys on the third store, which has a replica only of those from e on. Its source for
// the others has nothing to say.
func spanning(t *testing.T) (*cluster, *watch) {
	c := newCluster(Config{}, 0)
	c.split("e", 1, 3)
	w := c.stores[2].watch(mvcc.Span{}, c.Current()+1)
	c.write(1, 'a')
	c.run(10 * hop)
	w.mustHaveAll(t)
	return c, w
}

func (w *watch) mustHaveAll(t *testing.T) {
	t.Helper()
	if err := w.readAll(); err != nil {
		t.Fatal(err)
	}
}

// heartbeats is how many polls show a source to be alive during so many hops.
func heartbeats(hops int) int { return int(time.Duration(hops)*hop/pollUrgent) + 1 }

func TestUnchangedRegionCostsNoPollsAndNoDelay(t *testing.T) {
	const writes = 600
	c, w := spanning(t)
	c.polled = traffic{}
	for range writes {
		c.put('f')
		c.applyAll()
		w.stream.RequestProgress()
		c.run(hop) // no message arrives in that time
		if got := lastProgress(t, w.stream); got != c.Current() {
			t.Fatalf("progress is at revision %d, want %d", got, c.Current())
		}
	}
	if c.polled.polls > heartbeats(writes) {
		t.Errorf("%d writes to another region took %d polls", writes, c.polled.polls)
	}
}

func TestEachChangeCostsOnePoll(t *testing.T) {
	const changes, writesBetween = 100, 8
	c, w := spanning(t)
	c.polled = traffic{}
	for range changes {
		c.write(1, 'a')
		c.write(writesBetween, 'f')
		w.mustHaveAll(t)
	}
	if c.polled.polls != changes {
		t.Errorf("%d changes took %d polls", changes, c.polled.polls)
	}
}

// The poll that has waited through an idle time brings the next event, and is not replaced for it.
func TestFirstEventAfterIdleTimeTakesNoRoundTrip(t *testing.T) {
	c, w := spanning(t)
	c.run(2 * time.Second)
	c.polled = traffic{}
	c.run(pollIdle / 2)
	if c.polled.polls != 0 {
		t.Errorf("an idle cluster took %d polls", c.polled.polls)
	}
	c.write(1, 'a')
	c.run(hop)
	w.mustHaveAll(t)
}

func TestChangeWithoutEventIsReported(t *testing.T) {
	mutant.Compare(t, "onlyevents", func(t *testing.T, mutated bool) {
		c, w := spanning(t)
		c.put('f').read = 1
		c.applyAll()
		c.run(2 * hop)
		if err := w.readAll(); (err != nil) != mutated {
			t.Errorf("reading the transaction's event: %v", err)
		}
	})
}

func TestSourcesResolveWhileTheStreamIsBroken(t *testing.T) {
	const writes = 200
	c, w := spanning(t)
	repair := w.breakStream()
	for range 10 {
		c.write(1, 'f')
		c.run(3 * hop)
		w.mustHaveAll(t)
	}
	c.write(1, 'a') // the next session does not name it
	repair()
	c.run(6 * hop)
	w.mustHaveAll(t)
	c.polled = traffic{}
	c.write(writes, 'f')
	w.mustHaveAll(t)
	if c.polled.polls > heartbeats(writes)+1 {
		t.Errorf("%d writes after the repair took %d polls", writes, c.polled.polls)
	}
}

// A split consumes no revision, and the child's events are in none of the parent's items.
func TestStreamWaitsForTheDirectoryOfASplit(t *testing.T) {
	mutant.Compare(t, "staledirectory", func(t *testing.T, mutated bool) {
		c, w := spanning(t)
		r := c.put()
		left, right := r.regions[0].Split([]byte("c"), pdpb.RegionID(c.Current()), 1, 1)
		r.regions = []pdpb.Descriptor{left, right, r.regions[1]}
		c.put('d')
		c.stores[0].catchUp()
		c.stores[1].catchUp()
		c.run(4 * hop)
		c.applyAll()
		c.run(2 * pollRetry)
		if err := w.readAll(); (err != nil) != mutated {
			t.Errorf("reading the child's event: %v", err)
		}
	})
}

func TestSourceOfThePreviousRelease(t *testing.T) {
	for name, span := range map[string]mvcc.Span{"all keys": {}, "filtered": {Start: []byte("d"), End: []byte("g")}} {
		c := newCluster(Config{}, 0)
		c.split("e", 1, 3)
		c.stores[0].previousRelease, c.stores[1].previousRelease = true, true
		w := c.stores[2].watch(span, c.Current()+1)
		c.write(100, 'b')
		source := w.service.sourceOf(nil)
		for _, key := range []byte("dfbdbf") {
			c.run(pollIdle / 4)
			c.write(1, key)
			c.run(4 * hop)
			w.mustHaveAll(t)
		}
		if got := w.service.sourceOf(nil); got != source {
			t.Errorf("%s: source %v was replaced by %v", name, source, got)
		}
	}
}

// The subscriber's stream is ahead of all replicas of the region.
func TestHistoryEndsAtTheLastChange(t *testing.T) {
	c, w := spanning(t)
	from := c.Current()
	c.put('f')
	w.catchUp()
	c.run(hop)
	var got []string
	err := w.service.History.Events(t.Context(), from, c.Current(), []mvcc.Span{{}}, func(v *mvcc.Version) error {
		got = append(got, string(v.Key))
		return nil
	})
	if err != nil || len(got) != 2 || got[0] != "a" || got[1] != "f" {
		t.Errorf("the history is %q, %v, want the events of a and f", got, err)
	}
}
