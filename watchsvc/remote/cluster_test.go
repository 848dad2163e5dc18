package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/watchsvc"
)

const keys = "abcdefgh"

// cluster runs services on one goroutine over a shared history. Tests decide how much of it each
// replica and each store's directory has seen. It implements Clock and Network.
type cluster struct {
	log     []revision // by revision
	stores  []*store
	now     time.Duration
	packets []func()
	calls   map[uint8]int
	polled  traffic
	onRead  func(*store) // runs before each engine read
	onSleep func()

	collected   mvcc.Revision // engines have no events below it
	sharedReads int           // that several groups made together, and that succeeded
}

// countedHistory counts shared reads, which are the only ones of several spans.
type countedHistory struct {
	*History
	cluster *cluster
}

func (h countedHistory) Events(ctx context.Context, from, to mvcc.Revision, spans []mvcc.Span, fn func(*mvcc.Version) error) error {
	err := h.History.Events(ctx, from, to, spans, fn)
	if err == nil && len(spans) > 1 {
		h.cluster.sharedReads++
	}
	return err
}

// traffic counts polls, and the bytes of those and their responses.
type traffic struct{ polls, bytes int }

// revision holds the events of a revision and the directory after it.
type revision struct {
	events  []mvcc.Version
	regions []pdpb.Descriptor
	read    pdpb.RegionID // takes part in it without an event
}

// store implements Order, Stream and Engine.
type store struct {
	*cluster
	service         *Service
	hub             *watchsvc.Hub
	replicas        []*fakeReplica
	directory       mvcc.Revision
	stored          map[byte]mvcc.Revision // how much of each key's history the engine has
	stream          fakeStream
	due             time.Duration
	hubWaits        bool // for a deadline
	down            bool // according to the failure detector
	silent          bool // drops polls and their responses
	previousRelease bool // does not know changes_only
	// eventTime is how long a response with events takes on its link, which carries one at a time until busyUntil.
	eventTime, busyUntil time.Duration
}

type fakeReplica struct {
	regionpb.Position
	leaderless bool
}

func (r *fakeReplica) CompleteThrough() mvcc.Revision { return r.Revision }
func (r *fakeReplica) Applied() regionpb.Position     { return r.Position }

func (r *fakeReplica) Leader() (raftid.StoreID, bool) {
	if r.leaderless {
		return 0, false
	}
	return 1, false
}

// newCluster returns three stores and one region, which the first two hold.
func newCluster(cfg Config, windowBytes int) *cluster {
	return newClusterOf(3, cfg, watchsvc.Options{WindowBytes: windowBytes})
}

func newClusterOf(stores int, cfg Config, hub watchsvc.Options) *cluster {
	first := revision{regions: []pdpb.Descriptor{{ID: 1, Epoch: 1, Peers: []pdpb.Peer{{Store: 1}, {Store: 2}}}}}
	c := &cluster{log: []revision{first, first}, calls: map[uint8]int{}, onRead: func(*store) {}, onSleep: func() {}}
	for i := range stores {
		s := &store{cluster: c, directory: 1, stored: map[byte]mvcc.Revision{}}
		cfg.Self, cfg.Order, cfg.Stream, cfg.Engine, cfg.Network, cfg.Clock = raftid.StoreID(i+1), s, s, s, c, c
		s.service = New(cfg)
		hub.History, hub.Current = countedHistory{s.service.History, c}, s.Current
		hub.Now = func() time.Time { return time.Unix(0, 0).Add(c.now) }
		s.hub = watchsvc.New(hub)
		s.service.Bind(s.hub)
		if c.stores = append(c.stores, s); i < 2 {
			s.install(first.regions[0], 1)
		}
	}
	return c
}

func (c *cluster) Current() mvcc.Revision       { return mvcc.Revision(len(c.log) - 1) }
func (c *cluster) Mark() pdpb.Mark              { return pdpb.Mark{Rev: c.Current()} }
func (c *cluster) Alive(id raftid.StoreID) bool { return !c.stores[id-1].down }
func (c *cluster) Now() time.Duration           { return c.now }
func (s *store) Regions() []pdpb.Descriptor     { return s.log[s.directory].regions }
func (s *store) RegionsVersion() uint64         { return uint64(s.directory) }

func (c *cluster) Receiving(id raftid.StoreID) bool {
	const lingers = 100 * time.Millisecond // the transport reports a response that has just ended too
	s := c.stores[id-1]
	return s.eventTime > 0 && c.now < s.busyUntil+lingers
}

func (c *cluster) Sleep(_ context.Context, d time.Duration) error {
	c.now += d
	c.onSleep()
	return nil
}

func (c *cluster) Call(ctx context.Context, to raftid.StoreID, method uint8, payload []byte, _, _ time.Duration) ([]byte, error) {
	c.calls[method]++
	return c.stores[to-1].service.Server.ServeRead(ctx, method, payload)
}

func (c *cluster) send(to raftid.StoreID, payload []byte, done func([]byte, error)) func() {
	ctx, cancel := context.WithCancel(context.Background())
	c.polled.polls++
	c.polled.bytes += len(payload)
	if c.stores[to-1].previousRelease {
		payload = withoutChangesOnly(payload)
	}
	if s := c.stores[to-1]; !s.silent {
		c.packets = append(c.packets, func() {
			s.service.Server.ServePoll(ctx, payload, func(b []byte, err error) {
				if s.silent {
					return
				}
				c.polled.bytes += len(b)
				if s.eventTime > 0 && hasEvents(b, payload) {
					s.busyUntil = max(s.busyUntil, c.now) + s.eventTime
				}
				c.deliverAt(s.busyUntil, func() { done(b, err) })
			})
		})
	}
	return cancel
}

func (c *cluster) deliverAt(due time.Duration, deliver func()) {
	c.packets = append(c.packets, func() {
		if c.now < due {
			c.deliverAt(due, deliver)
			return
		}
		deliver()
	})
}

// run lets time pass. A service gets only the steps that it asks for.
func (c *cluster) run(d time.Duration) {
	for end := c.now + d; c.now < end; c.now += 5 * time.Millisecond {
		packets := c.packets
		c.packets = nil
		for _, deliver := range packets {
			deliver()
		}
		for _, s := range c.stores {
			if signalled(s.service.Wake()) || c.now >= s.due {
				s.due = s.service.Step(c.now, c.send)
			}
			if signalled(s.hub.Wake()) || s.hubWaits {
				s.hubWaits = s.hub.Turn()
			}
		}
	}
}

func signalled(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// put adds a revision that writes some keys.
func (c *cluster) put(keys ...byte) *revision {
	rev := c.Current() + 1
	next := revision{regions: slices.Clone(c.log[rev-1].regions)}
	for i, k := range keys {
		next.events = append(next.events, mvcc.Version{Key: []byte{k}, Value: fmt.Append(nil, rev), Mod: rev, Sub: int64(i), Version: 1})
	}
	c.log = append(c.log, next)
	for _, s := range c.stores {
		s.service.OrderAdvanced()
	}
	return &c.log[rev]
}

func (r *revision) find(key []byte) int {
	return slices.IndexFunc(r.regions, func(d pdpb.Descriptor) bool { return d.Span.Contains(key) })
}

func (c *cluster) events(from, to mvcc.Revision, span mvcc.Span) (events []mvcc.Version) {
	for _, r := range c.log[from : to+1] {
		for _, v := range r.events {
			if span.Contains(v.Key) {
				events = append(events, v)
			}
		}
	}
	return events
}

func (c *cluster) versionAt(key []byte, at mvcc.Revision) (mvcc.Version, bool) {
	for ; at > 0; at-- {
		if events := c.events(at, at, mvcc.Key(key)); len(events) > 0 {
			return events[0], true
		}
	}
	return mvcc.Version{}, false
}

func (s *store) Get(key []byte, at mvcc.Revision) (mvcc.Version, bool, error) {
	s.onRead(s)
	v, ok := s.versionAt(key, min(at, s.stored[key[0]]))
	return v, ok, nil
}

func (s *store) EventsBetween(_ context.Context, from, to mvcc.EventID, span mvcc.Span, selected func([]byte) bool, _ int, fn func(*mvcc.Version) error) (mvcc.EventID, error) {
	for _, v := range s.events(from.Rev, lastRevision(to), span) {
		s.onRead(s)
		stored := s.collected <= v.Mod && v.Mod <= s.stored[v.Key[0]]
		if stored && !v.ID().Before(from) && v.ID().Before(to) && (selected == nil || selected(v.Key)) {
			if err := fn(&v); err != nil {
				return v.ID(), err
			}
		}
	}
	return to, nil
}

func (s *store) fill(span mvcc.Span, through mvcc.Revision) {
	for k := range 256 {
		if span.Contains([]byte{byte(k)}) {
			s.stored[byte(k)] = through
		}
	}
}

// install gives the store a snapshot, unless it is old or overlaps another region's replica (X3).
func (s *store) install(d pdpb.Descriptor, rev mvcc.Revision) {
	r := &fakeReplica{}
	for _, old := range s.replicas {
		if old.Descriptor.ID == d.ID && old.Revision < rev {
			r = old
		} else if !old.Descriptor.Span.Intersect(d.Span).Empty() {
			return
		}
	}
	if r.Revision == 0 {
		s.replicas = append(s.replicas, r)
	}
	pos := regionpb.Position{Descriptor: d, Revision: rev}
	s.fill(d.Span, rev)
	s.service.Attach(&pos, r)
	r.Position = pos
}

func (s *store) remove(r *fakeReplica) {
	s.service.Detach(r.Descriptor.ID)
	s.fill(r.Descriptor.Span, 0)
	s.replicas = slices.DeleteFunc(s.replicas, func(x *fakeReplica) bool { return x == r })
}

// apply applies a replica's next revision, if there is one.
func (s *store) apply(r *fakeReplica, keepChild bool) {
	if r.Revision == s.Current() || !slices.Contains(s.replicas, r) {
		return
	}
	d, rev := r.Descriptor, r.Revision+1
	if owner := s.log[rev].regions[s.log[rev].find(d.Span.Start)]; owner.ID != d.ID {
		s.merge(owner, rev)
		return
	}
	s.fill(d.Span, rev)
	s.service.Feed(d.ID, s.events(rev, rev, d.Span), rev)
	regions := s.log[rev].regions[s.log[rev].find(d.Span.Start):]
	if r.Descriptor = regions[0]; !r.Descriptor.Span.Covers(d.Span) {
		s.service.Narrow(d.ID, regions[1].Span.Start)
		if s.fill(regions[1].Span, 0); keepChild {
			s.install(regions[1], rev)
		}
	}
	r.Revision = rev
}

// merge replaces the two replicas that became a region at rev. One alone is removed.
func (s *store) merge(into pdpb.Descriptor, rev mvcc.Revision) {
	s.advance(into.Span, rev-1)
	old := slices.DeleteFunc(slices.Clone(s.replicas), func(r *fakeReplica) bool { return !into.Supersedes(&r.Descriptor) })
	if len(old) == 1 {
		s.remove(old[0])
		return
	}
	s.replicas = slices.DeleteFunc(s.replicas, func(r *fakeReplica) bool { return slices.Contains(old, r) })
	for _, r := range old {
		s.service.Feed(r.Descriptor.ID, nil, rev)
	}
	s.install(into, rev)
}

// advance brings the replicas that overlap a span to a revision.
func (s *store) advance(span mvcc.Span, rev mvcc.Revision) {
	behind := func(r *fakeReplica) bool { return r.Revision < rev && !r.Descriptor.Span.Intersect(span).Empty() }
	for i := slices.IndexFunc(s.replicas, behind); i >= 0; i = slices.IndexFunc(s.replicas, behind) {
		s.apply(s.replicas[i], true)
	}
}

func (s *store) catchUp() {
	s.advance(mvcc.Span{}, s.Current())
	s.directory = s.Current()
	s.service.DirectoryChanged()
}

// watch checks what a stream delivers, with previous values, against the history.
type watch struct {
	*store
	stream *watchsvc.Stream
	span   mvcc.Span
	next   mvcc.Revision
}

func (s *store) watch(span mvcc.Span, from mvcc.Revision) *watch {
	w := &watch{s, s.hub.NewStream(), span, from}
	if err := w.stream.Watch(context.Background(), watchsvc.Request{Span: span, Start: from}); err != nil {
		panic(err)
	}
	return w
}

var errWrongResult = errors.New("wrong result")

func (w *watch) read() error {
	for {
		r, ok, err := w.stream.Next(context.Background())
		if !ok {
			return err
		}
		if len(r.Events) == 0 {
			continue
		}
		last := mvcc.Revision(r.Events[len(r.Events)-1].Kv.ModRevision)
		want := w.events(w.next, max(last, w.next-1), w.span)
		var lookups []watchsvc.Lookup
		for i, e := range r.Events {
			if len(want) != len(r.Events) || !slices.Equal(e.Kv.Key, want[i].Key) || !slices.Equal(e.Kv.Value, want[i].Value) {
				return fmt.Errorf("%w: events of %v from %d are %v, want %v", errWrongResult, w.span, w.next, r.Events, want)
			}
			lookups = append(lookups, watchsvc.Lookup{Key: e.Kv.Key, At: want[i].Mod - 1})
		}
		w.next = last + 1
		if err := w.hub.Lookup(context.Background(), lookups); err != nil {
			return err
		}
		for _, l := range lookups {
			if v, ok := w.versionAt(l.Key, l.At); ok != l.Found || ok && !slices.Equal(v.Value, l.Version.Value) {
				return fmt.Errorf("%w: lookup %v, want %v", errWrongResult, l, v)
			}
		}
	}
}

// readAll also checks that nothing is outstanding.
func (w *watch) readAll() error {
	if err := w.read(); err != nil {
		return err
	}
	if missing := w.events(w.next, w.Current(), w.span); len(missing) > 0 {
		return fmt.Errorf("watch of %v still waits for revision %d", w.span, missing[0].Mod)
	}
	return nil
}

// sourceOf returns the store whose replica feeds watches of a key, or 0 if none has been chosen.
func (s *Service) sourceOf(key []byte) raftid.StoreID {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.segments[s.find(key)]
	if g.source.Load() != nil {
		return s.cfg.Self
	}
	return g.upstream.store
}

// hasEvents reports whether the response to a poll has any. It knows only plain responses.
func hasEvents(response, poll []byte) bool {
	q, _, err := decodePoll(poll, &filterCache{})
	if err != nil {
		return false
	}
	updates, err := decodeUpdates(response, q.regions)
	return err == nil && slices.ContainsFunc(updates, func(u update) bool { return len(u.events) > 0 })
}
