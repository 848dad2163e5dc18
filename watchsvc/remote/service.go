// Package remote lets a store serve watches of the whole key space, whichever replicas it holds.
//
// One table maps each span to its current source: a local replica, or a replica that is polled on
// another store. The hub's cursor belongs to the span, so replacing the source neither loses nor
// repeats an event (W4). History and previous values are read through the same table.
//
// A Service keeps the table and feeds the hub:
//
//	table.go       spans, and the arrival and departure of local replicas
//	subscriber.go  polls other stores for watched spans
//	follow.go      advances those spans by PD's stream while they do not change
//	poll.go        builds a poll, and decides when to replace it
//	sources.go     chooses the stores to poll
//	filter.go      limits polls to the watched keys
//	envelope.go    encodes a poll's options, and compresses responses
//
// Its History reads the past for the hub:
//
//	history.go     merges past events of local and remote replicas
//	lookup.go      reads previous values
//
// Its Server answers other stores:
//
//	publisher.go   their polls
//	previous.go    sends previous values with the events
//	serve.go       their history reads and lookups
//
// Only run.go starts goroutines or reads the clock. The simulator calls Step in place of Run and
// supplies its own Network and Clock.
package remote

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc"
)

// Order is what the store has heard from the placement group. Its methods must not block.
type Order interface {
	// Regions returns an immutable directory, sorted by start key; nil while it is unknown.
	Regions() []pdpb.Descriptor
	// RegionsVersion changes whenever Regions does.
	RegionsVersion() uint64
	Mark() pdpb.Mark
	// Current is the newest revision the store knows of. It may be ahead of Mark.
	Current() mvcc.Revision
}

// Stream is the store's stream from the placement group; *order.Client implements it. Its methods must not block.
type Stream interface {
	// Follow replaces the regions that Changes is wanted for.
	Follow(regions []pdpb.RegionID)
	// Changes is not ok until the stream has acknowledged the region.
	Changes(id pdpb.RegionID) (changes pdpb.Changes, ok bool)
	// LastChange is the highest revision that the stream has given to a region with a local replica.
	LastChange(id pdpb.RegionID) mvcc.Revision
}

// Network reaches other stores.
type Network interface {
	Alive(store raftid.StoreID) bool
	// Receiving reports whether a large response of a store is arriving slowly.
	Receiving(store raftid.StoreID) bool
	// Call sends a request with a method number from package rpcid and waits for the response,
	// for no longer than timeout, and then for up to grace while Receiving holds.
	Call(ctx context.Context, to raftid.StoreID, method uint8, payload []byte, timeout, grace time.Duration) ([]byte, error)
}

// Clock is monotonic time from any origin.
type Clock interface {
	Now() time.Duration
	Sleep(ctx context.Context, d time.Duration) error
}

// Engine is the part of the store's state engine that watches read.
type Engine interface {
	Get(key []byte, at mvcc.Revision) (mvcc.Version, bool, error)
	// EventsBetween reads the events in [from, to). It stops early after recordsMax index records, which include
	// those of other spans, and returns where. selected, if not nil, narrows the span.
	EventsBetween(ctx context.Context, from, to mvcc.EventID, span mvcc.Span, selected func(key []byte) bool, recordsMax int, fn func(*mvcc.Version) error) (mvcc.EventID, error)
}

// Config configures a Service.
type Config struct {
	Self    raftid.StoreID
	Order   Order
	Stream  Stream
	Network Network
	Engine  Engine
	Clock   Clock       // default: the system's
	Logger  *zap.Logger // optional
	// TrackIdle is that of the order.Client whose TakeWoken the hub has. Without it, the hub polls every replica.
	TrackIdle func(id pdpb.RegionID, applied uint64) bool
	// PageBytes bounds a message, except that a poll never divides a revision. Default 1 MiB.
	PageBytes int
	// FilterEvents is how many events of a remote region, beyond one for each watcher, pay for making a filter. Default 32.
	FilterEvents int
	// ElectionTimeout, if above a second, lengthens the timeouts in proportion.
	ElectionTimeout time.Duration
	// Avoid reports whether a store's standing is not normal, so that its events may be late (K8). It may be nil.
	Avoid func(raftid.StoreID) bool
}

// Service feeds a store's hub. Except for Step, its methods may be called from any goroutine.
type Service struct {
	History *History
	Server  *Server

	cfg      Config
	wake     chan struct{}
	timeouts *timeouts
	previous previousValues

	hub *watchsvc.Hub // set by Bind

	// mu guards the table and the subscriptions. It is taken before the hub's locks, so the
	// callbacks of the hub use only atomics.
	mu            sync.Mutex
	segments      []*segment // by start key; they cover the key space
	replicas      map[pdpb.RegionID]*replica
	regions       []pdpb.Descriptor
	version       uint64   // of regions
	aligned       bool     // no remote segment crosses a boundary of regions
	seams         [][]byte // boundaries between remote segments that regions lacks
	wanted        []*segment
	refollow      bool // wanted or regions has changed since Stream.Follow was called
	subscriptions []*subscription
	rewatchAt     time.Duration // before this, rewatched does not rebuild wanted

	stale      atomic.Bool   // wanted, the watched remote segments, must be rebuilt
	rewatched  atomic.Bool   // likewise, but it can wait: only watchers have come or gone
	subscribed atomic.Bool   // wanted is not empty
	polls      atomic.Uint64 // sent
	losses     atomic.Uint64 // how often a local replica gave up keys (X4)
}

// New returns a service. Bind must be called before any other method.
func New(cfg Config) *Service {
	if cfg.Clock == nil {
		cfg.Clock = newSystemClock()
	}
	cfg.Logger = cmp.Or(cfg.Logger, zap.NewNop())
	cfg.PageBytes = cmp.Or(cfg.PageBytes, 1<<20)
	cfg.FilterEvents = cmp.Or(cfg.FilterEvents, 32)
	s := &Service{cfg: cfg, wake: make(chan struct{}, 1), replicas: map[pdpb.RegionID]*replica{}}
	s.timeouts = newTimeouts(&s.cfg)
	s.History = &History{cfg: &s.cfg, table: s, timeouts: s.timeouts, previous: &s.previous}
	s.Server = &Server{cfg: &s.cfg, table: s, previous: &s.previous, offload: func(work func()) { work() }}
	return s
}

// Bind makes the service the only feeder of a new hub.
func (s *Service) Bind(hub *watchsvc.Hub) {
	s.hub = hub
	all := &segment{service: s}
	all.feed = hub.Attach(all.span, 0, all)
	s.segments = []*segment{all}
}

// DirectoryChanged reports that Order.Regions may have changed. It does not block.
func (s *Service) DirectoryChanged() { s.signal() }

// OrderAdvanced reports that Order.Mark, Order.Current or Stream.Changes may have changed. It does not block.
func (s *Service) OrderAdvanced() {
	if s.subscribed.Load() || s.Server.hasPolls() {
		s.signal()
	}
}

// ReplicaAdvanced reports that a local replica is resolved beyond what it has fed. It does not block.
func (s *Service) ReplicaAdvanced() {
	s.hub.Poke()
	if s.Server.hasPolls() {
		s.signal()
	}
}

// Polls returns how many polls the service has sent.
func (s *Service) Polls() uint64 { return s.polls.Load() }

// Wake signals that Step has work.
func (s *Service) Wake() <-chan struct{} { return s.wake }

func (s *Service) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Send starts an rpcid.WatchPoll call without blocking. It calls done at most once, and not from
// within Send or cancel.
type Send func(to raftid.StoreID, payload []byte, done func([]byte, error)) (cancel func())

// Step sends and answers the polls that are due. It returns the time at which it must be called
// again unless Wake signals earlier. One goroutine at a time may call it.
func (s *Service) Step(now time.Duration, send Send) (next time.Duration) {
	return min(s.subscribe(now, send), s.Server.publish(now))
}

// idleStep is the time to the next Step when nothing is pending.
const idleStep = time.Hour

// watermark is a revision that only rises.
type watermark struct{ rev atomic.Int64 }

func (w *watermark) load() mvcc.Revision { return mvcc.Revision(w.rev.Load()) }

// raise returns the resulting value.
func (w *watermark) raise(rev mvcc.Revision) mvcc.Revision {
	for {
		old := w.load()
		if rev <= old || w.rev.CompareAndSwap(int64(old), int64(rev)) {
			return max(old, rev)
		}
	}
}
