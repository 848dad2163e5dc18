package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/watchsvc"
)

// watch is a client's watch. It outlives the streams that serve it: when its store crashes, falls
// behind, or for no reason, it goes on at another from the revision after what it has (W1, W2).
type watch struct {
	id              int
	from, to        int // keys, to is exclusive
	noPut, noDelete bool
	start           mvcc.Revision // as asked for: 0 is after the newest
	begin           mvcc.Revision // first revision that it must see, 0 while nobody has said
	next            mvcc.Revision // everything in [begin, next) was received
	got             []*mvccpb.Event
	told            mvcc.Revision // the last progress response of st

	st      *watchStream  // nil: nobody serves it now
	asked   mvcc.Revision // where it begins at st
	wid     int64
	created bool // st has said so
	stale   bool // it began at st below a floor that st's store had acknowledged
	leaving bool // the client has canceled it
	over    bool
	lag     lag
}

func (a *watch) span() mvcc.Span { return mvcc.Span{Start: key(a.from), End: key(a.to)} }

// wants says whether an event belongs to the watch, whatever its revision.
func (a *watch) wants(k []byte, deleted bool) bool {
	return a.span().Contains(k) && !(deleted && a.noDelete) && !(!deleted && a.noPut)
}

// watchStream is a client's stream at a store, with what its answers have claimed.
type watchStream struct {
	store   *store
	life    uint64
	s       *watchsvc.Stream
	watches []*watch
	idle    bool          // its client seldom reads
	highest mvcc.Revision // of events and progress responses so far
	still   int           // steps for which its store has heard of no leader
}

// prevKV is what the hub knew of the state before an event.
type prevKV struct {
	key   string
	rev   mvcc.Revision // of the event
	found bool
	kv    kv
	floor mvcc.Revision // ordered by then
}

// watchState is what the checker knows of watches.
type watchState struct {
	all     []*watch
	open    []*watch // not over
	streams []*watchStream
	prevs   []prevKV
	headers []watchHeader
}

// watchHeader is a response whose header lies above its last event.
type watchHeader struct {
	watch        *watch
	last, header mvcc.Revision
}

const (
	watchesMax = 14 // open at a time
	streamsMax = 6
)

// stepWatches lets the clients that watch do something.
func (c *checker) stepWatches() {
	w := c.w
	ws := &c.watches
	if !w.calm {
		if w.rng.IntN(1000) < w.aim.watches {
			c.startWatch()
		}
		if len(ws.streams) > 0 && w.rng.IntN(1000) < w.aim.watches {
			c.disturb(ws.streams[w.rng.IntN(len(ws.streams))])
		}
	}
	c.leaveLagging()
	if w.aim.lag > 0 && w.stats.Steps%20 == 0 && !w.calm {
		c.checkLag()
	}
	for _, a := range ws.open {
		if a.st == nil && (w.calm || w.chance(20)) {
			c.place(a)
		}
	}
	for _, st := range slices.Clone(ws.streams) {
		if w.calm || w.chance(3) && (!st.idle || w.chance(60)) {
			c.readStream(st)
		}
	}
}

// startWatch begins a watch of a key, of a region, or of several, in the past, now or in the future.
func (c *checker) startWatch() {
	w := c.w
	if len(c.watches.open) >= watchesMax {
		return
	}
	keys := w.cfg.Regions * keysPerRegion
	a := &watch{id: len(c.watches.all)}
	switch a.from = w.rng.IntN(keys); w.rng.IntN(4) {
	case 0:
		a.to = a.from + 1
	case 1:
		a.from -= a.from % keysPerRegion
		a.to = a.from + keysPerRegion
	default:
		a.to = a.from + 1 + w.rng.IntN(keys-a.from)
	}
	if w.aim.narrow && !w.chance(8) {
		a.to = min(a.to, a.from+1+w.rng.IntN(2))
	}
	a.noPut, a.noDelete = w.chance(8), w.chance(8)
	switch w.rng.IntN(6) {
	case 0, 1:
	case 2:
		a.start = c.mark.Rev + 1 + mvcc.Revision(w.rng.IntN(30))
	case 3:
		a.start = max(1, c.mark.Floor)
	default:
		a.start = 1 + mvcc.Revision(w.rng.IntN(int(c.mark.Rev)))
	}
	a.begin, a.next = a.start, a.start
	c.watches.all = append(c.watches.all, a)
	c.watches.open = append(c.watches.open, a)
	w.stats.Watches++
	c.place(a)
}

// place finds a stream for a watch, or opens one.
func (c *checker) place(a *watch) {
	w := c.w
	s := w.anyStore()
	if !s.up {
		return
	}
	var st *watchStream
	for _, x := range c.watches.streams {
		if x.store == s && w.chance(2) {
			st = x
		}
	}
	if st == nil {
		if len(c.watches.streams) >= streamsMax {
			return
		}
		st = &watchStream{store: s, life: s.life, s: s.hub.NewStream(), idle: w.chance(4)}
		c.watches.streams = append(c.watches.streams, st)
	}
	req := watchsvc.Request{Span: a.span(), Start: a.next, NoPut: a.noPut, NoDelete: a.noDelete, Tag: a}
	stale := req.Start > 0 && req.Start < s.ackFloor
	if err := st.s.Watch(ended, req); err != nil {
		return // its queue is full: later
	}
	a.st, a.asked, a.created, a.stale, a.told = st, req.Start, false, stale, 0
	st.watches = append(st.watches, a)
	w.event("watch %d [%d, %d) from %d at s%d", a.id, a.from, a.to, req.Start, s.i)
}

// ended is a context whose time is up: calls that would wait give up instead.
var ended = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// disturb has a stream's client ask for progress, cancel a watch, or go elsewhere.
func (c *checker) disturb(st *watchStream) {
	w := c.w
	switch x := w.rng.IntN(10); {
	case x < 4:
		w.stats.ProgressAsked++
		st.s.RequestProgress()
		c.checkNotLazy(st)
	case x < 6 && len(st.watches) > 0:
		if a := st.watches[w.rng.IntN(len(st.watches))]; a.created {
			st.s.Progress(a.wid)
		}
	case x < 7 && len(st.watches) > 0:
		if a := st.watches[w.rng.IntN(len(st.watches))]; a.created && !a.leaving {
			a.leaving = st.s.Cancel(ended, a.wid) == nil
		}
	case x < 8:
		c.endStream(st)
	default:
		st.idle = !st.idle
	}
}

// checkNotLazy checks that a progress request has ended the lazy polls that hold back its stream's watches (W12).
func (c *checker) checkNotLazy(st *watchStream) {
	target := st.store.hub.Current()
	c.w.turnHub(st.store)
	for _, a := range st.watches {
		// The others may have ended, in a response that is not read yet.
		open := a.created && !a.leaving && a.next > c.mark.Floor
		if open && st.store.sources.LazyBelow(key(a.from), target) {
			c.w.fail("W12: a progress request for watch %d at store %d waits for a lazy poll", a.id, st.store.i)
		}
	}
}

// endStream closes a stream; its watches go on elsewhere.
func (c *checker) endStream(st *watchStream) {
	c.w.event("stream of s%d ends", st.store.i)
	c.w.stats.WatchMoves += len(st.watches)
	st.s.Close()
	c.dropStream(st)
}

// dropStream leaves the watches of a stream that is gone to be placed again.
func (c *checker) dropStream(st *watchStream) {
	for _, a := range st.watches {
		if a.st = nil; a.leaving {
			c.endWatch(a)
		}
	}
	ws := &c.watches
	ws.streams = slices.DeleteFunc(ws.streams, func(x *watchStream) bool { return x == st })
}

func (c *checker) endWatch(a *watch) {
	a.over = true
	if st := a.st; st != nil {
		st.watches = slices.DeleteFunc(st.watches, func(x *watch) bool { return x == a })
	}
	ws := &c.watches
	ws.open = slices.DeleteFunc(ws.open, func(x *watch) bool { return x == a })
}

// crashedWatches is told that a store is gone.
func (c *checker) crashedWatches(s *store) {
	for _, st := range slices.Clone(c.watches.streams) {
		if st.store == s {
			c.w.stats.WatchMoves += len(st.watches)
			c.dropStream(st)
		}
	}
}

// readStream takes some responses.
func (c *checker) readStream(st *watchStream) {
	n := 1 + c.w.rng.IntN(4)
	if c.w.calm {
		n = 100
	}
	for range n {
		r, ok, err := st.s.Next(context.Background())
		if err != nil && !errors.Is(err, errWouldBlock) {
			c.w.fail("watch at store %d: %v", st.store.i, err)
		}
		if !ok || err != nil || c.w.err != nil {
			return
		}
		c.watched(st, &r)
	}
}

// watched takes a response (I7).
func (c *checker) watched(st *watchStream, r *watchsvc.Response) {
	a, _ := r.Tag.(*watch)
	switch {
	case r.Refused != nil:
		c.w.fail("watch %d at store %d: %v", a.id, st.store.i, r.Refused)
	case r.Created:
		a.created, a.wid = true, r.ID
		if a.begin == 0 {
			a.begin, a.next = r.Revision+1, r.Revision+1
		}
	case r.Compacted > 0:
		c.w.stats.WatchesCompacted++
		c.w.event("watch %d is compacted at %d", a.id, r.Compacted)
		if a.next >= r.Compacted || r.Compacted > c.mark.Floor {
			c.w.fail("I7: watch %d, which has everything below %d, is told that %d is compacted; the floor is %d", a.id, a.next, r.Compacted, c.mark.Floor)
		}
		c.endWatch(a)
	case r.Canceled:
		c.endWatch(a)
	case len(r.Events) > 0:
		c.watchedEvents(st, a, r)
	default:
		c.progress(st, a, r.Revision)
	}
}

func (c *checker) watchedEvents(st *watchStream, a *watch, r *watchsvc.Response) {
	if !a.created || a.over || a.stale {
		c.w.fail("I7: watch %d at store %d gets events (created %v, over %v, began below an acknowledged floor %v)", a.id, st.store.i, a.created, a.over, a.stale)
		return
	}
	last := a.next - 1
	for _, e := range r.Events {
		rev := mvcc.Revision(e.Kv.ModRevision)
		if rev < a.next || rev < last {
			c.w.fail("I7: watch %d, which has everything through %d and now revision %d, gets an event of revision %d from store %d", a.id, a.next-1, last, rev, st.store.i)
			return
		}
		if rev > c.mark.Rev {
			c.w.fail("I5: watch %d gets revision %d, cuts have given %d", a.id, rev, c.mark.Rev)
		}
		last = rev
	}
	if c.w.chance(8) {
		c.previous(st, r.Events)
	}
	a.got = append(a.got, r.Events...)
	a.next = last + 1
	c.w.stats.WatchEvents += len(r.Events)
	c.w.event("watch %d has %d events through %d", a.id, len(r.Events), last)
	if r.Revision < last {
		c.w.fail("I7: watch %d gets revision %d under a header of %d", a.id, last, r.Revision)
	}
	if r.Revision > c.mark.Rev {
		c.w.fail("I5: watch %d gets a header of %d, cuts have given %d", a.id, r.Revision, c.mark.Rev)
	}
	if r.Revision > last {
		c.watches.headers = append(c.watches.headers, watchHeader{a, last, r.Revision})
	}
	st.highest = max(st.highest, last)
}

// progress takes a progress response, for one watch or for all of the stream.
func (c *checker) progress(st *watchStream, of *watch, rev mvcc.Revision) {
	c.w.stats.Progress++
	c.w.event("progress %d at s%d", rev, st.store.i)
	if rev > c.mark.Rev {
		c.w.fail("I5: progress at revision %d, cuts have given %d", rev, c.mark.Rev)
	}
	if of == nil {
		if rev < st.highest {
			c.w.fail("I7: progress at revision %d after %d on the same stream of store %d", rev, st.highest, st.store.i)
		}
		st.highest = rev
	}
	for _, a := range st.watches {
		if !a.created || of != nil && a != of {
			continue
		}
		if a.stale {
			c.w.fail("I7: watch %d began below an acknowledged floor, and hears of progress at %d", a.id, rev)
		}
		if rev < a.told {
			c.w.fail("I7: watch %d hears of progress at %d after %d", a.id, rev, a.told)
		}
		a.told = rev
		a.next = max(a.next, rev+1)
	}
}

// previous reads what the keys held before some events.
func (c *checker) previous(st *watchStream, events []*mvccpb.Event) {
	var lookups []watchsvc.Lookup
	for _, e := range events {
		lookups = append(lookups, watchsvc.Lookup{Key: e.Kv.Key, At: mvcc.Revision(e.Kv.ModRevision) - 1})
	}
	if err := st.store.hub.Lookup(context.Background(), lookups); err != nil {
		if !errors.Is(err, errWouldBlock) {
			c.w.fail("previous values at store %d: %v", st.store.i, err)
		}
		return
	}
	for _, l := range lookups {
		v := l.Version
		c.watches.prevs = append(c.watches.prevs, prevKV{string(l.Key), l.At + 1, l.Found, kv{v.Value, int64(v.Create), int64(v.Mod), v.Version, v.Lease}, c.mark.Floor})
	}
}

// restWatches says what a watch still waits for in a healed cluster, "" for nothing. Events must
// come by themselves; only then progress is asked for, which must say that there is no more.
func (c *checker) restWatches() string {
	for _, a := range slices.Clone(c.watches.open) {
		if a.st != nil && a.asked > c.mark.Rev {
			// It begins in the future, and there is none. As in etcd its stream has no progress.
			if a.created && !a.leaving {
				a.leaving = a.st.s.Cancel(ended, a.wid) == nil
			}
			return fmt.Sprintf("watch %d begins at %d", a.id, a.asked)
		}
		if a.st == nil || !a.created {
			return fmt.Sprintf("watch %d is not created", a.id)
		}
		for rev := a.next; rev <= c.mark.Rev; rev++ {
			for _, f := range c.effects[rev] {
				if a.wants(f.Key, f.Delete) {
					return fmt.Sprintf("watch %d at store %d, which has everything through %d, waits for revision %d", a.id, a.st.store.i, a.next-1, rev)
				}
			}
		}
	}
	why := ""
	for _, a := range c.watches.open {
		if a.next <= c.mark.Rev {
			a.st.s.RequestProgress()
			why = fmt.Sprintf("watch %d at store %d knows of everything through %d of %d", a.id, a.st.store.i, a.next-1, c.mark.Rev)
		}
	}
	return why
}

// checkWatches holds what every watch was sent against the replayed history: exactly the events of
// its span from where it began to where it came.
func (c *checker) checkWatches(h history) error {
	for _, a := range c.watches.all {
		got := a.got
		for rev := a.begin; rev > 0 && rev < a.next && rev <= c.mark.Rev; rev++ {
			for _, f := range c.effects[rev] {
				if !a.wants(f.Key, f.Delete) {
					continue
				}
				if len(got) == 0 || mvcc.Revision(got[0].Kv.ModRevision) != rev || string(got[0].Kv.Key) != string(f.Key) {
					return fmt.Errorf("I7: watch %d of [%d, %d) has everything in [%d, %d), but not %s of revision %d; what comes next is %v", a.id, a.from, a.to, a.begin, a.next, f.Key, rev, got[:min(1, len(got))])
				}
				e := got[0]
				got = got[1:]
				have := kv{e.Kv.Value, e.Kv.CreateRevision, e.Kv.ModRevision, e.Kv.Version, e.Kv.Lease}
				if e.Type == mvccpb.Event_DELETE {
					have = kv{}
				}
				if want := h.at(f.Key, rev); !same(have, want) {
					return fmt.Errorf("I7: watch %d got %v, the state after revision %d is %+v", a.id, e, rev, want)
				}
			}
		}
		if len(got) > 0 {
			return fmt.Errorf("I7: watch %d of [%d, %d) in [%d, %d) got %v, which never was", a.id, a.from, a.to, a.begin, a.next, got[0])
		}
	}
	for _, p := range c.watches.prevs {
		want := h.at([]byte(p.key), p.rev-1)
		if p.found && !same(p.kv, want) || !p.found && want.version > 0 && p.rev-1 >= p.floor {
			return fmt.Errorf("I7: before revision %d %s was %+v, a watcher was given %+v, %v", p.rev, p.key, want, p.kv, p.found)
		}
	}
	return c.checkWatchHeaders()
}

// checkWatchHeaders checks that a client which resumes after a response's header misses nothing (W7). For progress
// responses checkWatches does that, because the simulated clients resume after them.
func (c *checker) checkWatchHeaders() error {
	for _, h := range c.watches.headers {
		for rev := h.last + 1; rev <= h.header; rev++ {
			for _, f := range c.effects[rev] {
				if h.watch.wants(f.Key, f.Delete) {
					return fmt.Errorf("W7: watch %d got events through %d under a header of %d, which skips %s of revision %d", h.watch.id, h.last, h.header, f.Key, rev)
				}
			}
		}
	}
	return nil
}
