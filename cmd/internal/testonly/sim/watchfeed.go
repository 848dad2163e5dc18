package sim

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region/host"
	"braid/watchsvc"
	"braid/watchsvc/remote"
)

// watchTimeScale converts simulated time, in which an election takes about 40 ms, to the scale of the
// product's fixed timeouts.
const watchTimeScale = 20

// errWouldBlock ends a read that would wait for a replica. Its client tries again in a later step.
var errWouldBlock = errors.New("sim: the read would block")

// openHub starts the watches of a store, with windows, queues and pages so small that watchers fall
// behind and history is read in parts.
func (s *store) openHub() {
	env := watchEnv{s}
	pageBytes := 1 << 10
	if s.w.aim.bulk {
		pageBytes = 64 // pages end within revisions
	}
	s.sources = remote.New(remote.Config{
		Self: s.id, Order: env, Stream: env, Network: env, Engine: env, Clock: env, PageBytes: pageBytes, FilterEvents: 1, Avoid: s.avoids,
		TrackIdle: func(id pdpb.RegionID, applied uint64) bool { return s.client.TrackIdle(id, applied) },
	})
	s.hub = watchsvc.New(watchsvc.Options{
		History:     s.sources.History,
		Current:     env.Current,
		TakeWoken:   func() (mvcc.Revision, []uint64) { return s.client.TakeWoken() }, // the client starts later
		Confirm:     func(done func(mvcc.Revision)) { s.oracle.ConfirmRevision(done) },
		WindowBytes: s.w.aim.window, QueueMax: 6, QueueBytesMax: 4 << 10, BatchRevisions: 5, BatchBytes: 2 << 10,
		ScanRevisions: 25, ScanBytes: 4 << 10, WatchersMax: 1000, ProgressWait: 80 * time.Millisecond,
		Now: func() time.Time { return time.Unix(0, 0).Add(s.w.now) },
	})
	s.sources.Bind(s.hub)
	s.hubDue, s.sourcesDue = 0, 0
}

func (s *store) markMoved() {
	s.hub.Poke()
	s.sources.OrderAdvanced()
}

// turnHub runs the watch sources and the hub only when they ask for it, so that a lost wakeup shows.
func (w *World) turnHub(s *store) {
	if env := (watchEnv{s}); woken(s.sources.Wake()) || env.Now() >= s.sourcesDue {
		s.sourcesDue = s.sources.Step(env.Now(), env.poll)
	}
	if woken(s.hub.Wake()) || s.hubDue > 0 && w.now >= s.hubDue {
		s.hubDue = 0
		if s.hub.Turn() {
			s.hubDue = w.now + 10*time.Millisecond
		}
	}
}

func woken(wake <-chan struct{}) bool {
	select {
	case <-wake:
		return true
	default:
		return false
	}
}

// watchEnv implements remote's Order, Stream, Network, Engine and Clock for a store.
type watchEnv struct{ s *store }

func (e watchEnv) Sleep(context.Context, time.Duration) error { return errWouldBlock }
func (e watchEnv) Mark() pdpb.Mark                            { return e.s.oracle.Mark() }
func (e watchEnv) Current() mvcc.Revision                     { return e.Mark().Rev }
func (e watchEnv) Regions() []pdpb.Descriptor                 { return e.directory().Regions }
func (e watchEnv) RegionsVersion() uint64                     { return e.directory().Version }

func (e watchEnv) Follow(regions []pdpb.RegionID)                { e.s.client.Follow(regions) }
func (e watchEnv) Changes(id pdpb.RegionID) (pdpb.Changes, bool) { return e.s.client.Changes(id) }
func (e watchEnv) LastChange(id pdpb.RegionID) mvcc.Revision     { return e.s.client.LastChange(id) }

func (e watchEnv) Now() time.Duration {
	if e.s.w.aim.schedule != nil {
		return e.s.w.now
	}
	return e.s.w.now * watchTimeScale
}

func (e watchEnv) directory() *order.Directory {
	return cmp.Or(e.s.oracle.Directory(), &order.Directory{})
}

// Alive is always true without a failure detector; timeouts must then find the dead stores.
func (e watchEnv) Alive(id raftid.StoreID) bool { return !e.s.w.aim.control || e.s.alive(id) }

// Receiving is always false, because a simulated message arrives at once.
func (watchEnv) Receiving(raftid.StoreID) bool { return false }

// poll implements remote.Send over the lossy network.
func (e watchEnv) poll(to raftid.StoreID, payload []byte, done func([]byte, error)) func() {
	at := e.s.w.store(to)
	ctx, cancel := context.WithCancel(context.Background())
	e.s.post(at, func() {
		at.sources.Server.ServePoll(ctx, payload, func(b []byte, err error) {
			at.post(e.s, func() {
				if ctx.Err() == nil {
					cancel() // the network may duplicate the response
					done(b, err)
				}
			})
		})
	})
	return cancel
}

// Call runs the handler directly, because the only goroutine cannot wait for a packet. Some calls fail.
func (e watchEnv) Call(ctx context.Context, to raftid.StoreID, method uint8, payload []byte, _, _ time.Duration) ([]byte, error) {
	w := e.s.w
	at := w.store(to)
	if !at.up || !e.s.admits(at) || !w.connected(e.s.i, at.i) || !w.calm && w.chance(10) {
		return nil, errRemote
	}
	e.interleave()
	return at.sources.Server.ServeRead(ctx, method, payload)
}

// EventsBetween lowers a page's limit of index records in the scenarios with small pages, so that some pages are empty.
func (e watchEnv) EventsBetween(ctx context.Context, from, to mvcc.EventID, span mvcc.Span, selected func(key []byte) bool, recordsMax int, fn func(*mvcc.Version) error) (mvcc.EventID, error) {
	if e.s.w.aim.bulk && recordsMax < math.MaxInt {
		recordsMax = 8
	}
	e.s.w.stats.Histories++
	e.interleave()
	defer e.interleave()
	return e.s.engine.EventsBetween(ctx, from, to, span, selected, recordsMax, fn)
}

func (e watchEnv) Get(key []byte, at mvcc.Revision) (mvcc.Version, bool, error) {
	e.interleave()
	return e.s.engine.Get(key, at)
}

// interleave lets the store go on during a read: replicas apply, install and are removed, and versions are
// collected.
func (e watchEnv) interleave() {
	s, w := e.s, e.s.w
	if w.chance(3) {
		w.work(s, 1+w.rng.IntN(3))
	}
	if w.chance(8) {
		w.check.collect(s)
	}
	if w.aim.members > 0 && s.tasks[host.TaskReconcile] && w.chance(3) {
		s.stepHost(true)
		s.disk.Flush(-1)
		s.stepHost(true)
	}
}

func (s *store) directoryChanged() {
	s.tasks[host.TaskReconcile] = true
	s.sources.DirectoryChanged()
}
