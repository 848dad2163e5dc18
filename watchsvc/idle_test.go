package watchsvc

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"braid/mvcc"
)

// orderedStore is a store whose regions apply their events some time after the watermark has announced them.
// It runs on one goroutine and counts the hub's work.
type orderedStore struct {
	store
	t       *testing.T
	hub     *Hub
	regions []*orderedRegion
	woken   []uint64

	polls, reads, eventsRead int
}

type orderedRegion struct {
	quietSource
	s       *orderedStore
	id      uint64
	feed    *Feed
	pending []mvcc.Version
	tracked bool
}

func (r *orderedRegion) CompleteThrough() mvcc.Revision {
	r.s.polls++
	if len(r.pending) > 0 {
		return r.through
	}
	return r.s.current
}

func (r *orderedRegion) TrackIdle() (uint64, bool) {
	r.tracked = len(r.pending) == 0
	return r.id, r.tracked
}

func (r *orderedRegion) order(suffix string) {
	r.s.current++
	v := mvcc.Version{Key: append(regionKey(int(r.id)), suffix...), Mod: r.s.current, Version: 1}
	r.s.events, r.pending = append(r.s.events, v), append(r.pending, v)
	if r.tracked {
		r.tracked, r.s.woken = false, append(r.s.woken, r.id)
	}
}

func (r *orderedRegion) apply(bySnapshot bool) {
	if len(r.pending) == 0 {
		return
	}
	r.through = r.pending[len(r.pending)-1].Mod
	if bySnapshot {
		r.feed.Reset(r.through)
	} else {
		r.feed.Events(r.pending, r.through)
	}
	r.pending = nil
}

func regionKey(i int) []byte { return fmt.Appendf(nil, "%04d", i) }

func regionSpan(from, to int) mvcc.Span { return mvcc.Span{Start: regionKey(from), End: regionKey(to)} }

func newOrderedStore(t *testing.T, regions int, o Options) *orderedStore {
	s := &orderedStore{store: store{current: 1}, t: t}
	o.History = s
	o.TakeWoken = func() (mvcc.Revision, []uint64) {
		woken := s.woken
		s.woken = nil
		return s.current, woken
	}
	s.hub = New(o)
	for i := range regions {
		r := &orderedRegion{s: s, id: uint64(i)}
		r.feed = s.hub.Attach(regionSpan(i, i+1), 1, r)
		s.regions = append(s.regions, r)
	}
	return s
}

func (s *orderedStore) Events(ctx context.Context, from, to mvcc.Revision, spans []mvcc.Span, fn func(*mvcc.Version) error) error {
	s.reads++
	return s.store.Events(ctx, from, to, spans, func(v *mvcc.Version) error {
		s.eventsRead++
		return fn(v)
	})
}

// checkedStream records the revisions that its watchers get.
type checkedStream struct {
	*Stream
	s        *orderedStore
	requests []Request // by ID
	got      map[int64][]mvcc.Revision
}

func (s *orderedStore) newStream() *checkedStream {
	return &checkedStream{Stream: s.hub.NewStream(), s: s, got: map[int64][]mvcc.Revision{}}
}

func (c *checkedStream) watch(span mvcc.Span, start mvcc.Revision) {
	req := Request{Span: span, Start: start}
	c.requests = append(c.requests, req)
	if err := c.Watch(c.s.t.Context(), req); err != nil {
		c.s.t.Fatal(err)
	}
}

func (c *checkedStream) drain() {
	for {
		r, ok, err := c.Next(c.s.t.Context())
		if err != nil {
			c.s.t.Fatal(err)
		}
		if !ok {
			return
		}
		for _, e := range r.Events {
			c.got[r.ID] = append(c.got[r.ID], mvcc.Revision(e.Kv.ModRevision))
		}
	}
}

func (c *checkedStream) checkAndClose() {
	defer c.Close()
	for _, r := range c.s.regions {
		r.apply(false)
	}
	c.s.hub.Turn()
	c.drain()
	for id, req := range c.requests {
		var want []mvcc.Revision
		for _, v := range c.s.events {
			if v.Mod >= req.Start && req.Span.Contains(v.Key) {
				want = append(want, v.Mod)
			}
		}
		if got := c.got[int64(id)]; !slices.Equal(got, want) {
			c.s.t.Fatalf("the watcher of %v from %d got %v, want %v", req.Span, req.Start, got, want)
		}
	}
}

func TestIdleRegionsLoseNoEvent(t *testing.T) {
	const regions = 16
	for seed := range uint64(30) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			s := newOrderedStore(t, regions, tiny)
			streams := []*checkedStream{s.newStream(), s.newStream()}
			for range 3000 {
				at, i := rng.IntN(regions), rng.IntN(len(streams))
				switch n := rng.IntN(300); {
				case n == 0:
					streams[i].checkAndClose()
					streams[i] = s.newStream()
				case n < 4:
					for _, span := range []mvcc.Span{regionSpan(at, at+1+rng.IntN(regions-at)), mvcc.Key(regionKey(at)), mvcc.Key(append(regionKey(at), 'a'))} {
						streams[i].drain() // Watch waits for room
						streams[i].watch(span, 1+mvcc.Revision(rng.Int64N(int64(s.current)+2)))
					}
				case n < 20:
					s.regions[at].order("ab"[:rng.IntN(3)])
				case n < 30:
					streams[i].drain()
				case n < 160:
					s.regions[at].apply(rng.IntN(10) == 0)
				default:
					s.hub.Turn()
				}
			}
			for _, c := range streams {
				c.checkAndClose()
			}
		})
	}
}

func TestWritesDoNotPollIdleRegions(t *testing.T) {
	const regions, writes = 1000, 100
	s := newOrderedStore(t, regions, Options{})
	c := s.newStream()
	c.watch(regionSpan(0, regions), 2)
	for range idlePolls {
		s.hub.Turn()
	}
	s.polls = 0
	for _, r := range s.regions[:writes] {
		r.order("")
		s.hub.Turn()
		r.apply(false)
		s.hub.Turn()
	}
	if s.polls > 2*idlePolls*writes {
		t.Errorf("%d writes caused %d polls", writes, s.polls)
	}
	g := s.hub.order[0]
	if merged := len(s.hub.win.m.reduce(g.sources, g.frontier)); merged > idlePolls {
		t.Errorf("a release merges %d sources", merged)
	}
	c.checkAndClose()
}

func TestQuietWatchersResumeInFewReads(t *testing.T) {
	for name, windowBytes := range map[string]int{"after a restart": 1, "within the window": 1 << 30} {
		t.Run(name, func(t *testing.T) {
			s := newOrderedStore(t, 1, Options{WindowBytes: windowBytes})
			r := s.regions[0]
			for range 50_000 {
				r.order("m")
			}
			r.order("a")
			r.order("z")
			r.apply(false)
			c := s.newStream()
			c.watch(mvcc.Key([]byte("0000a")), 2)
			c.watch(mvcc.Key([]byte("0000z")), 2)
			c.checkAndClose()
			if s.reads > 4 || s.eventsRead != 2 {
				t.Errorf("%d reads of the history met %d events, want at most 4 reads and 2 events", s.reads, s.eventsRead)
			}
		})
	}
}
