package remote

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/internal/testonly/mutant"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc"
)

// hop is how long the cluster takes to deliver a message.
const hop = 5 * time.Millisecond

// past is a revision among the first hundred writes that is late enough for a filter to have left it out.
const past = 80

// filtering returns a cluster whose third store has a filter for a watch of key a.
func filtering(t *testing.T, stores int) (*cluster, *watch) {
	c := newClusterOf(stores, Config{}, watchsvc.Options{})
	w := c.stores[2].watch(mvcc.Key([]byte("a")), 2)
	c.write(100, 'b')
	if w.service.segments[0].upstream.filter.filter == nil {
		t.Fatal("the polls have no filter")
	}
	return c, w
}

// write writes a key so many times, once in each hop.
func (c *cluster) write(times int, key byte) {
	for range times {
		c.put(key)
		c.applyAll()
		c.run(hop)
	}
}

func (c *cluster) applyAll() {
	for _, s := range c.stores {
		s.catchUp()
	}
}

// split divides the last region, and gives the new one to some stores.
func (c *cluster) split(key string, peers ...raftid.StoreID) {
	r := c.put()
	last := len(r.regions) - 1
	left, right := r.regions[last].Split([]byte(key), pdpb.RegionID(c.Current()), 1, 1)
	r.regions = append(r.regions[:last], left, right)
	c.applyAll()
	if peers == nil {
		return
	}
	moved := &c.put().regions[last+1]
	moved.Epoch++
	moved.Peers = nil
	c.applyAll()
	for _, s := range c.stores {
		i := slices.IndexFunc(s.replicas, func(r *fakeReplica) bool { return r.Descriptor.ID == moved.ID })
		if id := s.service.cfg.Self; slices.Contains(peers, id) {
			moved.Peers = append(moved.Peers, pdpb.Peer{Store: id})
			s.install(*moved, c.Current())
		} else if i >= 0 {
			s.remove(s.replicas[i])
		}
	}
}

func TestUnwatchedWritesCostNoPolls(t *testing.T) {
	const writes = 2000
	c, w := filtering(t, 3)
	c.polled = traffic{}
	c.write(writes, 'b')
	// Only the polls that show the source to be alive remain.
	most := int(writes*hop/pollUrgent) + 1
	if c.polled.polls > most || c.polled.bytes > most*100 {
		t.Errorf("%d writes caused %+v, want at most %d polls without events", writes, c.polled, most)
	}
	c.write(1, 'a')
	c.run(3 * hop)
	if err := w.readAll(); err != nil {
		t.Error(err)
	}
}

func TestForgottenFilterIsSentAgain(t *testing.T) {
	c, w := filtering(t, 3)
	c.stores[w.service.sourceOf(nil)-1].service.Server.filters.lru.Purge()
	c.write(200, 'b')
	c.polled = traffic{}
	c.write(200, 'b')
	if c.polled.polls > 4 {
		t.Errorf("%d polls: the filter is not in use", c.polled.polls)
	}
}

// Each scenario returns a watch that gets all its events, unless its rule is dropped.
func TestFilterRules(t *testing.T) {
	b := mvcc.Key([]byte("b"))
	for name, tc := range map[string]struct {
		mutant string
		run    func(c *cluster) *watch
	}{
		"a new watcher": {"keepfilter", func(c *cluster) *watch {
			w := c.stores[2].watch(b, c.Current()+1)
			c.write(1, 'b')
			return w
		}},
		"a watcher of the past": {"readfiltered", func(c *cluster) *watch {
			return c.stores[2].watch(b, past)
		}},
		"a watcher that the filter has covered only lately": {"readfiltered", func(c *cluster) *watch {
			c.stores[2].watch(b, c.Current()+1)
			c.write(200, 'c')
			return c.stores[2].watch(b, past)
		}},
		"the subscriber becomes a source": {"servefiltered", func(c *cluster) *watch {
			earlier, from := c.stores[3].watch(b, past), c.Current()+1
			c.run(4 * hop)
			earlier.stream.Close() // leaves a cursor that the window reaches
			c.run(4 * hop)
			c.write(10, 'b')
			c.run(2 * pollUrgent)
			c.stores[2].install(c.log[c.Current()].regions[0], c.Current())
			d := &c.put().regions[0]
			d.Epoch, d.Peers = d.Epoch+1, []pdpb.Peer{{Store: 3}}
			c.applyAll()
			return c.stores[3].watch(b, from)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			mutant.Compare(t, tc.mutant, func(t *testing.T, mutated bool) {
				c, _ := filtering(t, 4)
				w := tc.run(c)
				c.run(6 * hop)
				if err := w.readAll(); (err != nil) != mutated {
					t.Errorf("reading all events: %v", err)
				}
			})
		})
	}
}

func TestMergeRevokesFilters(t *testing.T) {
	for name, tc := range map[string]struct {
		left mvcc.Span
		// pick returns the watch that needs the rule, given an older one of the right region.
		pick func(*watch) *watch
	}{
		"the left filter lacks the right keys": {mvcc.Key([]byte("a")), func(w *watch) *watch { return w }},
		"only the right window is filtered": {mvcc.Span{End: []byte("e")}, func(w *watch) *watch {
			return w.watch(mvcc.Key([]byte("g")), 100+past)
		}},
	} {
		mutant.Compare(t, "joinkeepsfilter", func(t *testing.T, mutated bool) {
			c := newClusterOf(3, Config{}, watchsvc.Options{})
			c.split("e")
			c.stores[2].watch(tc.left, c.Current()+1)
			right := c.stores[2].watch(mvcc.Key([]byte("f")), c.Current()+1)
			c.write(100, 'b')
			c.write(100, 'g')
			r := c.put()
			r.regions = []pdpb.Descriptor{r.regions[0].Merge(&r.regions[1], pdpb.RegionID(c.Current()), 1)}
			c.write(200, 'b')
			c.write(1, 'f')
			c.run(4 * hop)
			if n := len(right.service.segments); n != 1 {
				t.Fatalf("%s: %d segments after the merge", name, n)
			}
			if err := tc.pick(right).readAll(); (err != nil) != mutated {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

// Each new watcher revokes the filter, and so discards a response.
func TestArrivingWatchersStarveNobody(t *testing.T) {
	c, w := filtering(t, 3)
	for i := range 300 {
		w.watch(mvcc.Key([]byte{'c', byte(i / 100), byte(i % 100)}), c.Current()+1)
		c.put('a', 'b')
		c.applyAll()
		c.run(hop)
		if err := w.read(); err != nil {
			t.Fatal(err)
		}
		if late := c.Current() - w.next; i > 10 && late > 10 {
			t.Fatalf("the first watcher is %d revisions behind", late)
		}
	}
}

func TestWaitingEndsALazyPoll(t *testing.T) {
	for name, wait := range map[string]func(*cluster, *watch) (served func() bool){
		"a progress request": func(c *cluster, w *watch) func() bool {
			w.stream.RequestProgress()
			return func() bool {
				r, _, _ := w.stream.Next(t.Context())
				return r.ID == watchsvc.AllWatchers && r.Revision == c.Current()
			}
		},
		"a local event": func(c *cluster, w *watch) func() bool {
			c.write(1, 'e')
			return func() bool { return w.readAll() == nil }
		},
	} {
		mutant.Compare(t, "staylazy", func(t *testing.T, mutated bool) {
			c := newCluster(Config{}, 0)
			c.split("e", 1, 3)
			w := c.stores[2].watch(mvcc.Span{Start: []byte("d"), End: []byte("f")}, c.Current()+1)
			c.write(int(3*awaitedFor/hop), 'b')
			for sub := w.service.subscriptions[0]; sub.inflight == nil || sub.inflight.deadline-sub.inflight.slack < c.now+20*hop; {
				c.write(1, 'b')
			}
			c.write(3, 'b')
			if err := w.readAll(); err != nil {
				t.Fatal(err)
			}
			served := wait(c, w)
			c.run(4 * hop) // the hub's turn, and one round trip
			if served() == mutated {
				t.Errorf("%s: served is %v", name, mutated)
			}
		})
	}
}

// lastProgress reads a stream's responses, and returns the revision of the last one that reports progress, or zero.
func lastProgress(t *testing.T, stream *watchsvc.Stream) (rev mvcc.Revision) {
	for {
		r, ok, err := stream.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !ok {
			return rev
		}
		if r.ID == watchsvc.AllWatchers {
			rev = r.Revision
		}
	}
}

// An API server requests progress every 100 ms, while twenty writes go to other kinds of objects.
func TestProgressRequestsCostPollsAndOtherWritesDoNot(t *testing.T) {
	const requests, writesBetween = 40, 20
	c := newCluster(Config{}, 0)
	w := c.stores[2].watch(mvcc.Span{Start: []byte("a"), End: []byte("b")}, c.Current()+1)
	c.write(int(3*awaitedFor/hop), 'b')
	lastProgress(t, w.stream) // a watcher gets no progress before it has caught up
	before := c.polled.polls
	for range requests {
		target := c.Current()
		w.stream.RequestProgress()
		c.write(writesBetween, 'b')
		if got := lastProgress(t, w.stream); got < target {
			t.Fatalf("progress is at revision %d, want %d", got, target)
		}
	}
	// One poll for each request, and the lazy one that follows it.
	if polls := c.polled.polls - before; polls > 2*requests {
		t.Errorf("%d polls for %d progress requests", polls, requests)
	}
}

// A response for all watchers cannot be below an event of one of them, so the filtered region must keep advancing.
func TestProgressCatchesUpWithAnotherGroupsEvents(t *testing.T) {
	c := newCluster(Config{}, 0)
	c.split("e", 1, 3)
	w := c.stores[2].watch(mvcc.Span{Start: []byte("a"), End: []byte("b")}, c.Current()+1)
	err := w.stream.Watch(t.Context(), watchsvc.Request{Span: mvcc.Span{Start: []byte("f"), End: []byte("g")}, Start: c.Current() + 1})
	if err != nil {
		t.Fatal(err)
	}
	c.write(int(3*awaitedFor/hop), 'b')
	lastProgress(t, w.stream)
	w.stream.RequestProgress()
	for range 5 {
		c.put('b')
		c.write(1, 'f')
	}
	c.run(8 * hop)
	if got := lastProgress(t, w.stream); got != c.Current() {
		t.Errorf("progress is at revision %d, want %d", got, c.Current())
	}
}

// A store that has events responds by itself. Replacing its poll would make it send them twice.
func TestEventsAreSentOnceAndCompressed(t *testing.T) {
	const writes, valueBytes = 200, 4 << 10
	const all = 2 * writes * valueBytes // with previous values
	for _, compressible := range []bool{false, true} {
		c := newCluster(Config{}, 0)
		value, most := bytes.Repeat([]byte("pod "), valueBytes/4), all/10
		random := rand.NewChaCha8([32]byte{})
		w := c.stores[2].watch(mvcc.Span{}, 2)
		for range writes {
			w.stream.RequestProgress()
			if !compressible {
				value, most = make([]byte, valueBytes), all*11/10
				_, _ = random.Read(value) // never fails
			}
			c.put('a').events[0].Value = value
			c.applyAll()
			c.run(6 * hop)
			if err := w.readAll(); err != nil {
				t.Fatal(err)
			}
		}
		if c.polled.bytes > most {
			t.Errorf("compressible=%t: %d bytes of values took %d bytes", compressible, all, c.polled.bytes)
		}
	}
}

func TestSubscribersSharePreviousValues(t *testing.T) {
	const writes = 50
	c := newClusterOf(5, Config{}, watchsvc.Options{})
	c.split("b", 1)
	var watches []*watch
	for _, s := range c.stores[2:] {
		watches = append(watches, s.watch(mvcc.Key([]byte("c")), c.Current()+1))
	}
	reads := 0
	c.onRead = func(*store) { reads++ }
	for i := range writes + 5 {
		if i == 5 {
			reads = 0 // by now, all polls ask for previous values
		}
		c.write(1, 'c')
		c.run(6 * hop)
		for _, w := range watches {
			if err := w.readAll(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if reads != writes {
		t.Errorf("%d reads for %d writes", reads, writes)
	}
}

func TestFewStoresArePolled(t *testing.T) {
	c := newClusterOf(6, Config{}, watchsvc.Options{})
	c.split("b", 2, 3, 5)
	c.split("c", 3, 4, 5)
	c.split("d", 2, 4, 5)
	c.split("e", 3, 5)
	s := c.stores[5]
	s.catchUp()
	c.run(hop)
	s.watch(mvcc.Span{Start: []byte("b")}, c.Current()+1)
	c.run(time.Second)
	if subs := s.service.subscriptions; len(subs) != 1 || subs[0].store != 5 {
		t.Errorf("%d stores are polled, want only the one with all regions", len(subs))
	}
}

// A new watcher is told the current revision, and the response to an earlier request must not be below that.
func TestProgressCatchesUpWithALaterWatcher(t *testing.T) {
	for name, key := range map[string]string{"of the same keys": "a", "in another region": "f"} {
		c := newCluster(Config{}, 0)
		c.split("e", 1, 3)
		w := c.stores[2].watch(mvcc.Span{Start: []byte("a"), End: []byte("b")}, c.Current()+1)
		c.write(int(3*awaitedFor/hop), 'b')
		lastProgress(t, w.stream)
		w.stream.RequestProgress()
		c.write(2, 'b') // the response to the poll is on its way
		c.put('b')
		c.applyAll()
		err := w.stream.Watch(t.Context(), watchsvc.Request{Span: mvcc.Key([]byte(key))})
		if err != nil {
			t.Fatal(err)
		}
		c.run(8 * hop)
		if got := lastProgress(t, w.stream); got != c.Current() {
			t.Errorf("%s: progress is at revision %d, want %d", name, got, c.Current())
		}
	}
}
