package remote

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc"
)

const crowdKeys = 96

// crowd is one stream with many watchers, in a cluster that changes between its reads and during them. It is the
// Network of the watching store. The first store keeps every region, so that the history is always somewhere.
type crowd struct {
	*cluster
	t        *testing.T
	rng      *rand.Rand
	home     *store
	stream   *watchsvc.Stream
	watchers []*crowdWatcher // by id, from 1
	floor    mvcc.Revision
	ready    bool // Next may have something
	calm     bool // nothing fails or changes by itself
}

// crowdWatcher is what the client knows of a watcher.
type crowdWatcher struct {
	span           mvcc.Span
	next           mvcc.Revision
	created, ended bool
}

func newCrowd(t *testing.T, seed uint64) *crowd {
	rng := rand.New(rand.NewPCG(seed, 1))
	cfg := Config{PageBytes: 200 << rng.IntN(6), FilterEvents: 1}
	o := watchsvc.Options{WindowBytes: 1 << (10 + rng.IntN(8)), ScanRevisions: 4 << rng.IntN(4), ScanBytes: 1 << (9 + rng.IntN(5))}
	c := &crowd{cluster: newClusterOf(4, cfg, o), t: t, rng: rng}
	for key := 4; key < crowdKeys; key += 2 + rng.IntN(8) {
		r := c.put()
		last := len(r.regions) - 1
		left, right := r.regions[last].Split([]byte{byte(key)}, pdpb.RegionID(c.Current()), 1, 1)
		r.regions = append(r.regions[:last], left, right)
	}
	for range 60 {
		c.write()
	}
	for _, s := range c.stores[:2] {
		s.remove(s.replicas[0])
		for _, d := range c.log[c.Current()].regions {
			s.install(d, c.Current())
		}
	}
	c.heal()
	c.home = c.stores[3]
	c.home.service.cfg.Network, c.stream = c, c.home.hub.NewStream()
	c.onRead = func(s *store) {
		if s == c.home && !c.calm && rng.IntN(20) == 0 { // only the hub checks what local replicas have read
			c.collect()
		}
		c.interleave(200)
	}
	c.onSleep = func() {
		c.heal()
		c.run(time.Millisecond)
	}
	return c
}

func (c *crowd) anyKey() []byte { return []byte{byte(c.rng.IntN(crowdKeys))} }

func (c *crowd) write() {
	key := c.anyKey()[0]
	c.put([]byte{key, (key + 7) % crowdKeys, (key + 40) % crowdKeys}[:1+c.rng.IntN(3)]...)
}

func (c *crowd) heal() {
	for _, s := range c.stores {
		s.down, s.silent = false, false
		s.catchUp()
	}
	c.showCollected()
}

func (c *crowd) compact() { c.floor = min(c.floor+mvcc.Revision(c.rng.IntN(20)), c.Current()-30) }

// collect compacts and removes history at once. The hub learns of it only from the replicas.
func (c *crowd) collect() {
	c.compact()
	c.collected = c.floor
	c.showCollected()
}

// showCollected gives new replicas the GC threshold too.
func (c *crowd) showCollected() {
	for _, s := range c.stores {
		for _, r := range s.replicas {
			r.Floor = c.collected
		}
	}
}

func (c *crowd) Call(ctx context.Context, to raftid.StoreID, method uint8, payload []byte, timeout, grace time.Duration) ([]byte, error) {
	c.interleave(10)
	switch s := c.stores[to-1]; {
	case s.down:
		return nil, errors.New("connection refused")
	case s.silent:
		c.now += timeout
		return nil, context.DeadlineExceeded
	}
	return c.cluster.Call(ctx, to, method, payload, timeout, grace)
}

// interleave changes the cluster during one in so many steps of a read.
func (c *crowd) interleave(oneIn int) {
	if !c.calm && c.rng.IntN(oneIn) == 0 {
		c.change()
	}
}

// change makes one random change to the cluster or the watchers.
func (c *crowd) change() {
	defer c.showCollected()
	s, recent := c.stores[c.rng.IntN(len(c.stores))], c.Current()-mvcc.Revision(c.rng.IntN(4))
	switch x := c.rng.IntN(100); {
	case x < 20:
		c.write()
	case x < 26:
		c.reshape(c.rng, c.anyKey())
	case x < 36 && s != c.stores[0]:
		s.install(c.log[recent].regions[c.log[recent].find(c.anyKey())], recent)
	case x < 41 && s != c.stores[0] && len(s.replicas) > 0:
		s.remove(s.replicas[c.rng.IntN(len(s.replicas))])
	case x < 43 && s != c.home:
		s.down, s.silent = c.rng.IntN(2) == 0, true
	case x < 51:
		s.down, s.silent = false, false
	case x < 53:
		c.compact()
		c.home.hub.Compacted(c.floor)
	case x < 54:
		c.collect()
	case x < 55 && len(c.watchers) > 0:
		id := int64(1 + c.rng.IntN(len(c.watchers)))
		c.request(func(ctx context.Context) error { return c.stream.Cancel(ctx, id) })
	case x < 60:
		c.stream.RequestProgress()
	case x < 80:
		s.catchUp()
	default:
		c.run(10 * time.Millisecond)
	}
}

// request reports whether the stream had room for a request. The test's only goroutine cannot wait for that.
func (c *crowd) request(call func(context.Context) error) bool {
	ctx, cancel := context.WithCancel(c.t.Context())
	cancel()
	err := call(ctx)
	if err != nil && !errors.Is(err, context.Canceled) {
		c.t.Fatal(err)
	}
	return err == nil
}

func (c *crowd) addWatcher() {
	w := &crowdWatcher{span: mvcc.Key(c.anyKey())}
	switch x := c.rng.IntN(20); {
	case x == 0:
		w.span.End = nil
	case x < 5:
		w.span.End = []byte{w.span.Start[0] + byte(1+c.rng.IntN(20))}
	}
	oldest := max(c.floor-5, 1)
	w.next = oldest + mvcc.Revision(c.rng.Int64N(int64(c.Current()+2-oldest)))
	req := watchsvc.Request{ID: int64(len(c.watchers) + 1), Span: w.span, Start: w.next}
	if c.request(func(ctx context.Context) error { return c.stream.Watch(ctx, req) }) {
		c.watchers = append(c.watchers, w)
	}
}

// read takes some responses. Like the gateway, it asks an empty stream again only after a signal.
func (c *crowd) read(responses int) {
	c.ready = signalled(c.stream.Ready()) || c.ready
	for ; c.ready && responses > 0; responses-- {
		r, ok, err := c.stream.Next(c.t.Context())
		switch {
		case errors.Is(err, errUnavailable) && !c.calm:
			return // a silent store used up the read's time
		case err != nil:
			c.t.Fatal(err)
		case ok:
			c.check(&r)
		default:
			c.ready = false
		}
	}
}

// check compares a response with the history.
func (c *crowd) check(r *watchsvc.Response) {
	if r.ID == watchsvc.AllWatchers {
		c.expectNothingMissing(r.Revision)
		return
	}
	switch w := c.watchers[r.ID-1]; {
	case r.Created:
		w.created = true
	case r.Canceled:
		if r.Compacted != 0 && (r.Compacted > c.floor || r.Compacted <= w.next) {
			c.t.Fatalf("watcher %d at revision %d was compacted at %d, and the cluster at %d", r.ID, w.next, r.Compacted, c.floor)
		}
		w.ended = true
	case w.created && !w.ended && len(r.Events) == 0 && r.Revision == w.next-1: // progress without a new revision
	case !w.created || w.ended || r.Revision < w.next:
		c.t.Fatalf("watcher %d (%+v) got %v", r.ID, w, r.Events)
	default:
		want := c.events(w.next, r.Revision, w.span)
		same := func(e *mvccpb.Event, v mvcc.Version) bool {
			return slices.Equal(e.Kv.Key, v.Key) && mvcc.Revision(e.Kv.ModRevision) == v.Mod
		}
		if !slices.EqualFunc(r.Events, want, same) {
			c.t.Fatalf("watcher %d of %v got %v for revisions %d to %d, want %v", r.ID, w.span, r.Events, w.next, r.Revision, want)
		}
		w.next = r.Revision + 1
	}
}

func (c *crowd) expectNothingMissing(through mvcc.Revision) {
	for i, w := range c.watchers {
		if !w.created || w.ended || w.next > through {
			continue
		}
		if missing := c.events(w.next, through, w.span); len(missing) > 0 {
			c.t.Fatalf("at revision %d, watcher %d of %v lacks revision %d", through, i+1, w.span, missing[0].Mod)
		}
	}
}

func TestManyWatchersOfOneStream(t *testing.T) {
	const seeds = 40
	sharing := 0
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := newCrowd(t, seed)
			for watchers := 40 + c.rng.IntN(161); len(c.watchers) < watchers; {
				for range min(40+c.rng.IntN(60), watchers-len(c.watchers)) {
					c.addWatcher()
					c.read(c.rng.IntN(3))
					c.interleave(5)
				}
				for range 100 {
					c.change()
					c.read(c.rng.IntN(8))
				}
			}
			c.calm = true
			c.heal()
			for end := c.now + 2*pollIdle; c.now < end; c.run(50 * time.Millisecond) {
				c.read(1000)
			}
			c.expectNothingMissing(c.Current())
			if behind := c.home.hub.Stats().Behind; behind > 0 {
				t.Errorf("%d watchers are still behind", behind)
			}
			if c.sharedReads > 0 {
				sharing++
			}
		})
	}
	if sharing < seeds*3/4 {
		t.Errorf("only %d of %d runs had a read that several groups shared", sharing, seeds)
	}
}
