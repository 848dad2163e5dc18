// Package watchsvc is the watches of one store: it takes the numbered events of the regions that
// live here, keeps the newest of them in a bounded window, and gives every watcher the events of
// its span, each once, in revision order, those of one revision together (I7).
//
// It is not a network service (the gateway is), it reads no raft log and knows no region by name:
// a region is a Source that says through which revision it is complete, and a Feed that its owner
// pours events into. History below the window comes from the state engine.
//
// The life of an event: its region's owner feeds it once it is applied (Feed.Events, which appends
// to the window and never waits for a watcher); the hub's one goroutine releases it to each group
// of watchers when all the regions that the group spans are complete through its revision, and
// appends it to the bounded queues of the streams it concerns; whoever serves the stream takes it
// out (Stream.Next). A watcher that begins in the past, or whose queue was full, is behind: it
// reads the window or the engine on the goroutine of its own stream, as fast as its client takes
// it, until it has caught up with its group. So nobody waits for a slow client, and what a client
// can hold in memory is bounded.
//
// A hub made by New starts nothing and looks at no clock but Options.Now: its owner calls Turn when
// it is woken. NewHub adds the goroutine that does so. The simulator drives the former.
//
// Ownership: Hub.win guards the Merger, Hub.mu the watchers, groups and what streams know of
// them, Stream.mu a stream's queue; they are taken in the order mu, win, Stream.mu. Rule names
// (I7, W1, S2 ...) refer to docs/design/rules.md.
package watchsvc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"braid/internal/backoff"
	"braid/mvcc"
)

// Source is a region's replica, on this store or, by way of what its owner hears of it, on another.
// Any goroutine; nothing blocks.
type Source interface {
	// CompleteThrough is a revision at or below which no further event will be fed. What it
	// counts on was fed before it returns.
	CompleteThrough() mvcc.Revision
	// Floor is the revision below which new watchers get no history.
	Floor() mvcc.Revision
	// Collected is the GC threshold, below which history may be gone. It is at most Floor.
	Collected() mvcc.Revision
	// TrackIdle reports whether the source is complete through each revision that Options.TakeWoken returns from
	// now on, until that names the region or the source's Feed is changed. The hub does not poll it meanwhile.
	TrackIdle() (region uint64, ok bool)
	// Led says whether the replica knows a leader of its region; without one it falls behind.
	Led() bool
	// Watched says that somebody begins to watch the region, or that nobody does any more. It is
	// called with the hub's lock held: nothing but a Feed of the hub may be called from it.
	Watched(bool)

	Polled
}

// Polled is the part of a Source that matters while its replica is on another store. It is told what its watchers wait
// for. Its methods are called with the hub's locks held.
type Polled interface {
	// Remote reports whether the replica is on another store at present.
	Remote() bool
	// Awaited reports that a progress request or another region's event needs the source to advance, and that more
	// of those are likely.
	Awaited()
	// AwaitedThrough reports that one progress request needs the source to reach a revision.
	AwaitedThrough(rev mvcc.Revision)
	// FilterRevoked reports that the last result of Feed.Filter has been revoked.
	FilterRevoked()
}

// History is the store's state engine, and those of others for regions that are not here.
type History interface {
	// Events calls fn with the events whose revisions lie in [from, to], in order; slices are valid during the
	// call. The spans ascend and do not overlap. A read of several may fail if it would cost a call for each.
	Events(ctx context.Context, from, to mvcc.Revision, spans []mvcc.Span, fn func(v *mvcc.Version) error) error
	// Reachable reports whether there is a live replica for each part of a span's history up to a revision.
	// It does not block.
	Reachable(span mvcc.Span, to mvcc.Revision) bool
	// GetAll fills in each lookup with the newest version of its key at its revision.
	GetAll(ctx context.Context, lookups []Lookup) error
	// GetLocal does so for one lookup if that needs no other node, and reports whether it could.
	GetLocal(l *Lookup) bool
}

// Options of a Hub; zero values mean the defaults.
type Options struct {
	History History
	// Current is the newest revision the store has heard of, 0 for none. A cut has given it, or will
	// have when word of it comes.
	Current func() mvcc.Revision
	// Confirm calls done once, on any goroutine, with a revision that covers every write acknowledged before the
	// call, or with 0 if Current must do. It must not block.
	Confirm func(done func(mvcc.Revision))
	// TakeWoken returns the watermark of idle sources, and the regions that have ceased to be idle since the last
	// call. An IdleSource needs it. It must not block.
	TakeWoken func() (rev mvcc.Revision, regions []uint64)

	// WindowBytes bounds the events kept in memory (64 MiB). While nobody watches, here or from
	// another store, an eighth of it does for those who come. Older events are read from History.
	WindowBytes int
	// QueueMax and QueueBytesMax bound what waits in a stream (128 responses, 8 MiB). A watcher
	// whose event finds its queue full falls behind.
	QueueMax, QueueBytesMax int
	// TotalQueueBytes bounds all queues together (256 MiB). Beyond it, each stream gets 64 KiB.
	TotalQueueBytes int
	// BatchRevisions bounds the distinct revisions of one response to a watcher that is behind or in a burst
	// (1000, as in etcd), BatchBytes its size where it holds more than one revision (256 KiB): a
	// client must be able to receive it with previous values beside, and it is what the transport
	// holds for a client that does not read.
	BatchRevisions, BatchBytes int
	// ScanRevisions and ScanBytes bound one look at the history (2,000 and 1 MiB): what it finds
	// waits in memory until the client takes it, and others wait for the core meanwhile. Only revisions
	// with events count.
	ScanRevisions, ScanBytes int
	// Prefetchers bounds the goroutines that read one stream's previous values (the cores, at most 16).
	// Prefetching needs two, a LocalHistory and NewHub.
	Prefetchers int
	// WatchersMax bounds the watchers of the store (1,000,000); more are refused. Those that a
	// compaction ended count until their clients cancel them, as in etcd.
	WatchersMax int
	// ProgressWait is how long a progress request waits for a confirmed revision and for its regions (80 ms).
	ProgressWait time.Duration
	// Rest lets time pass on the goroutine that serves a stream, between two looks at the history
	// while others write: as long as the last look and the delivery of what it found took, or
	// less. A watcher that is far behind would else read as fast as a core can, for as long as it
	// takes, and the writers wait for that core. New does not rest unless told how.
	Rest func(ctx context.Context, took time.Duration) error
	// Now is the clock (time.Now).
	Now func() time.Time
}

func (o Options) withDefaults() Options {
	o.WindowBytes = cmp.Or(o.WindowBytes, 64<<20)
	o.QueueMax = cmp.Or(o.QueueMax, 128)
	o.QueueBytesMax = cmp.Or(o.QueueBytesMax, 8<<20)
	o.TotalQueueBytes = cmp.Or(o.TotalQueueBytes, 256<<20)
	o.BatchRevisions = cmp.Or(o.BatchRevisions, 1000)
	o.BatchBytes = cmp.Or(o.BatchBytes, 256<<10)
	o.ScanRevisions = cmp.Or(o.ScanRevisions, 2000)
	o.ScanBytes = cmp.Or(o.ScanBytes, 1<<20)
	o.Prefetchers = cmp.Or(o.Prefetchers, min(runtime.GOMAXPROCS(0), PrefetchersMax))
	o.WatchersMax = cmp.Or(o.WatchersMax, 1_000_000)
	o.ProgressWait = cmp.Or(o.ProgressWait, 80*time.Millisecond)
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Current == nil {
		o.Current = func() mvcc.Revision { return 0 }
	}
	if o.TakeWoken == nil {
		o.TakeWoken = func() (mvcc.Revision, []uint64) { return 0, nil }
	}
	if o.Confirm == nil {
		o.Confirm = func(done func(mvcc.Revision)) { done(0) }
	}
	return o
}

// Stats are a hub's gauges and counters.
type Stats struct {
	Streams, Watchers, Behind, PendingEvents int64
	Events                                   uint64 // taken out of the streams
	Responses                                uint64 // that had those events
}

// Hub is the watches of one store.
type Hub struct {
	o          Options
	background bool // may start goroutines

	prefetchers *semaphore.Weighted // nil without prefetching

	win struct {
		sync.Mutex
		m        *Merger
		followed bool // somebody has called Feed.Excerpt
	}
	waker *waker // nil unless background
	// turnstile lets one stream that is behind wait for mu, so that live events do not wait behind thousands.
	turnstile sync.Mutex

	mu     sync.Mutex
	groups map[groupKey]*group
	order  []*group // the same, in an order that does not depend on chance
	loose  []looseGroup
	asking map[*Stream]struct{} // have progress requests that wait
	hint   mvcc.Revision        // compaction floor told by Compacted; guarded by mu

	confirmations confirmations

	tracked map[uint64][]*source // sources that became idle, by region; guarded by mu

	parked   map[streamGroup]bool // guarded by mu, like the next two
	unparkAt time.Time
	unparked uint64 // one more than how often parked was cleared

	lateSince map[*Stream]time.Time // streams with watchers that are behind; guarded by mu
	holding   map[*Stream]struct{}  // streams that may have holds; guarded by mu
	origin    time.Time

	scratch struct { // of the pump
		events  []*Event
		touched []*watcher
		sources []*source
		due     []*group
		levels  []mvcc.Revision
	}

	watchers, streams, behind, pending atomic.Int64
	queued                             atomic.Int64 // bytes in all queues
	sent, responses                    atomic.Uint64

	wake   chan struct{}
	done   chan struct{}
	closed atomic.Bool
	wg     sync.WaitGroup
}

// groupKey names a row of neighbouring regions by its ends; regions do not overlap.
type groupKey struct{ first, last *source }

// group is the watchers whose spans touch the same regions. They share one frontier: everything
// at or below it was given to those in index. W1: a watcher is known by its span, and its group
// can be found anew.
type group struct {
	key      groupKey
	at       int // in Hub.order
	sources  []*source
	frontier mvcc.Revision
	synced   index
	members  []*watcher // synced or behind
}

func (g *group) removeMember(w *watcher) {
	last := len(g.members) - 1
	g.members[w.member] = g.members[last]
	g.members[w.member].member = w.member
	g.members[last] = nil
	g.members = g.members[:last]
}

// pumpRevisions is how many revisions are released to a group before others have a turn.
const pumpRevisions = 4096

// waitingTurn is how often the hub checks the deadlines of progress requests and parked groups.
const waitingTurn = 10 * time.Millisecond

// ErrClosed is returned by what a stream waits for when the hub is closed.
var ErrClosed = errors.New("watchsvc: closed")

// NewHub starts a hub with a goroutine of its own; Close must be called in the end.
func NewHub(o Options) *Hub {
	if o.Rest == nil {
		o.Rest = rest
	}
	h := New(o)
	h.background = true
	if h.o.Prefetchers > 1 {
		h.prefetchers = semaphore.NewWeighted(int64(prefetchingStreams * h.o.Prefetchers))
	}
	h.waker = newWaker()
	h.wg.Go(func() { h.waker.run(h.done) })
	h.wg.Go(h.run)
	return h
}

// restMax bounds a pause: looks take some ten milliseconds, but the engine or the client may have
// made one wait.
const restMax = 100 * time.Millisecond

func rest(ctx context.Context, took time.Duration) error {
	return backoff.Sleep(ctx, min(took, restMax))
}

// New returns a hub that does nothing unless its owner calls Turn.
func New(o Options) *Hub {
	h := &Hub{
		o: o.withDefaults(), groups: map[groupKey]*group{}, asking: map[*Stream]struct{}{}, lateSince: map[*Stream]time.Time{},
		holding: map[*Stream]struct{}{}, hint: -1, wake: make(chan struct{}, 1), done: make(chan struct{}),
		tracked: map[uint64][]*source{}, unparked: 1,
	}
	h.origin = h.o.Now()
	h.win.m = NewMerger(h.o.WindowBytes)
	return h
}

// Wake signals that Turn has something to do.
func (h *Hub) Wake() <-chan struct{} { return h.wake }

// Close ends the hub's goroutine and waits for it. Streams must have been closed.
func (h *Hub) Close() {
	if h.closed.CompareAndSwap(false, true) {
		close(h.done)
	}
	h.wg.Wait()
}

// Feed is where a region's events enter. Its methods are called by the region's owner; they
// append to the window and return.
type Feed struct {
	hub *Hub
	s   *source
}

// Attach makes a region known that is complete through a revision, before it feeds anything.
func (h *Hub) Attach(span mvcc.Span, through mvcc.Revision, src Source) *Feed {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.win.Lock()
	defer h.win.Unlock()
	return &Feed{hub: h, s: h.win.m.Add(span, through, src)}
}

// Events adds a batch of events in (revision, sub) order; nothing at or below through comes later.
// The slices are kept and must not change.
func (f *Feed) Events(events []mvcc.Version, through mvcc.Revision) {
	f.hub.win.Lock()
	f.hub.win.m.Resize(f.hub.windowBytesLocked())
	f.hub.win.m.Feed(f.s, events, through)
	f.hub.win.Unlock()
	f.hub.Poke()
}

// windowBytesLocked is what the window may hold now. Called with win held.
func (h *Hub) windowBytesLocked() int {
	if h.watchers.Load() == 0 && !h.win.followed {
		return h.o.WindowBytes / 8
	}
	return h.o.WindowBytes
}

// Reset says that the region's state was replaced by a snapshot at a revision (W3). Watchers read
// what lies in between from the history.
func (f *Feed) Reset(through mvcc.Revision) {
	f.hub.win.Lock()
	f.hub.win.m.Reset(f.s, through)
	f.hub.win.Unlock()
	f.hub.Poke()
}

// Split says that the region's keys from one on belong to another region from now on, whose events enter by
// the feed that is returned. It must be called before the region's source can tell that it is complete through
// a revision that was given after the split.
func (f *Feed) Split(key []byte, src Source) *Feed {
	f.hub.mu.Lock()
	defer f.hub.mu.Unlock()
	return &Feed{hub: f.hub, s: f.hub.splitLocked(f.s, key, src)}
}

// splitLocked divides a source and returns what is from key on. Called with mu held.
func (h *Hub) splitLocked(left *source, key []byte, src Source) *source {
	var groups []*group
	for _, g := range h.order {
		if slices.Contains(g.sources, left) {
			groups = append(groups, g)
		}
	}
	for _, g := range groups {
		for h.release(g) { // as far as it goes, so that few have to read the history for what is fed already
		}
	}
	h.win.Lock()
	s := h.win.m.Split(left, key, src)
	h.win.Unlock()
	for _, g := range groups {
		g.sources = slices.Insert(g.sources, slices.Index(g.sources, left)+1, s)
		if s.groups++; s.groups == 1 {
			src.Watched(true)
		}
		if g.key.last == left {
			delete(h.groups, g.key)
			g.key.last = s
			h.groups[g.key] = g
		}
	}
	for _, g := range groups {
		h.loose = append(h.loose, looseGroup{group: g})
	}
	signal(h.wake)
	return s
}

// looseGroup is a group some of whose watchers may wait for more regions than they need, since one was split.
type looseGroup struct {
	*group
	watchers []*watcher // not looked at yet
	taken    bool       // those are all there were
}

// settlePortion is how many watchers are looked at before others have a turn.
const settlePortion = 1024

// settle puts watchers of loose groups where they belong; true when some are left. Called with mu held.
func (h *Hub) settle() (more bool) {
	for n := 0; len(h.loose) > 0; h.loose = h.loose[1:] {
		l := &h.loose[0]
		if !l.taken {
			l.taken = true
			l.synced.each(func(w *watcher) { l.watchers = append(l.watchers, w) })
		}
		for ; len(l.watchers) > 0; l.watchers = l.watchers[1:] {
			if n++; n > settlePortion {
				return true
			}
			if w := l.watchers[0]; w.group == l.group && w.synced && !h.fitsLocked(w) {
				h.settleLocked(w)
			}
		}
	}
	h.loose = nil
	return false
}

// fitsLocked says whether a watcher is in the group of its span: since a region was split it may be in one that
// waits for more regions than it needs. Called with mu held.
func (h *Hub) fitsLocked(w *watcher) bool {
	h.win.Lock()
	defer h.win.Unlock()
	sources, _ := h.win.m.Cover(w.span)
	return w.group.key == groupKey{sources[0], sources[len(sources)-1]}
}

// settleLocked puts a watcher that has everything up to its group's frontier into the index of its span's
// group, which it finds anew (W1). Called with mu held.
func (h *Hub) settleLocked(w *watcher) {
	if !h.fitsLocked(w) {
		next := max(w.next, w.group.frontier+1)
		h.leaveLocked(w)
		if !h.joinLocked(w) {
			panic(fmt.Sprintf("watchsvc: nothing covers %v any more", w.span))
		}
		if w.next = next; w.next <= w.group.frontier {
			w.stream.hold(w)
			w.stream.addBehind(w)
			return
		}
	}
	w.synced, w.held = true, 0
	w.group.synced.add(w)
}

// Through is the revision through which the region's events were fed, or are known not to exist.
func (f *Feed) Through() mvcc.Revision {
	complete := f.s.live.CompleteThrough()
	f.hub.win.Lock()
	defer f.hub.win.Unlock()
	f.hub.win.m.Complete(f.s, complete)
	return f.s.through
}

// Poke says that a source may be complete through more than before. It never blocks.
func (h *Hub) Poke() {
	if h.watchers.Load() != 0 {
		signal(h.wake)
	}
}

// Compacted tells of a compaction that was acknowledged to a client of this store, so that the
// next watch obeys it though the order's word may still be on its way.
func (h *Hub) Compacted(floor mvcc.Revision) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hint = max(h.hint, floor)
}

// Current is the newest revision this store knows of.
func (h *Hub) Current() mvcc.Revision {
	rev := h.o.Current()
	h.win.Lock()
	defer h.win.Unlock()
	return max(rev, h.win.m.newest, 1)
}

// Stats returns the gauges and counters of now.
func (h *Hub) Stats() Stats {
	return Stats{Streams: h.streams.Load(), Watchers: h.watchers.Load(), Behind: h.behind.Load(),
		PendingEvents: h.pending.Load(), Events: h.sent.Load(), Responses: h.responses.Load()}
}

// floorLocked is the highest floor known for some regions. Called with mu held.
func (h *Hub) floorLocked(sources []*source) mvcc.Revision {
	floor := h.hint
	for _, s := range sources {
		floor = max(floor, s.live.Floor())
	}
	return floor
}

// joinLocked adds a watcher to the group of its span; false when some of the span is not here.
// Called with mu held.
func (h *Hub) joinLocked(w *watcher) bool {
	h.win.Lock()
	sources, ok := h.win.m.Cover(w.span)
	h.win.Unlock()
	if !ok {
		return false
	}
	key := groupKey{sources[0], sources[len(sources)-1]}
	g := h.groups[key]
	if g == nil {
		g = &group{key: key, sources: append([]*source(nil), sources...)}
		for _, s := range g.sources {
			if s.groups++; s.groups == 1 {
				s.live.Watched(true)
			}
		}
		h.groups[key] = g
		g.at = len(h.order)
		h.order = append(h.order, g)
		h.refresh(g.sources)
		h.win.Lock()
		for _, s := range g.sources {
			if !s.idle && !s.active {
				h.win.m.activate(s)
			}
		}
		g.frontier = h.win.m.Through(g.sources)
		h.win.Unlock()
	} else {
		// What is there already is the past for a watcher that begins with it.
		h.refreshGroup(g)
		h.release(g)
	}
	w.group, w.member = g, len(g.members)
	g.members = append(g.members, w)
	w.stream.joinShare(g)
	return true
}

// refresh asks some sources how far they are. Called with mu held.
func (h *Hub) refresh(sources []*source) {
	levels := h.scratch.levels[:0]
	for _, s := range sources {
		levels = append(levels, s.live.CompleteThrough())
	}
	h.scratch.levels = levels
	h.win.Lock()
	defer h.win.Unlock()
	for i, s := range sources {
		h.win.m.Complete(s, levels[i])
	}
}

// refreshGroup finds out how far a group's sources are, by the cheaper way. Called with mu held.
func (h *Hub) refreshGroup(g *group) {
	h.win.Lock()
	active := len(h.win.m.active)
	h.win.Unlock()
	if len(g.sources) > active {
		h.poll()
	} else {
		h.refresh(g.sources)
	}
}

// leaveLocked takes a watcher out of its group. Called with mu held.
func (h *Hub) leaveLocked(w *watcher) {
	g := w.group
	if g == nil {
		return
	}
	if w.synced {
		g.synced.remove(w)
	}
	w.group, w.synced = nil, false
	w.stream.leaveShare(g)
	g.removeMember(w)
	if len(g.members) == 0 {
		for _, s := range g.sources {
			if s.groups--; s.groups == 0 {
				s.live.Watched(false)
			}
		}
		delete(h.groups, g.key)
		last := h.order[len(h.order)-1]
		h.order[g.at], last.at = last, g.at
		h.order[len(h.order)-1] = nil
		h.order = h.order[:len(h.order)-1]
	}
}
