package watchsvc

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
)

// Refusals of a watch, with etcd's texts where etcd has them.
var (
	ErrEmptyRange  = errors.New("mvcc: watcher range is empty")
	ErrDuplicateID = errors.New("mvcc: duplicate watch ID provided on the WatchStream")
	ErrTooMany     = errors.New("etcdserver: too many requests")
	// ErrNotHere: some of the span belongs to no region that was attached. A node attaches all regions,
	// those of other stores too, before it serves.
	ErrNotHere = errors.New("braid: a watch of regions that this node does not know is not available")
)

// AllWatchers is the id of a progress response that speaks for every watcher of the stream, and of
// a watcher that was refused.
const AllWatchers = -1

// Request asks for a watch.
type Request struct {
	ID    int64 // 0: the stream chooses
	Span  mvcc.Span
	Start mvcc.Revision // first revision wanted; 0: after the current one

	NoPut, NoDelete bool
	// Fragment says that the caller handles Response.Unread.
	Fragment bool
	// PrevKV says that the caller looks up previous values, which the stream may then prefetch.
	PrevKV bool
	// Tag is whatever the caller wants to find again in the responses.
	Tag any
}

// Response is what goes to the client. Events are shared and must not be changed.
type Response struct {
	ID int64
	// Revision is the header's. With events or progress, the watcher has been sent everything through it (W7).
	// Otherwise it is the current revision (but see createdRevision), or 0 in a cancellation by compaction, as in etcd.
	Revision mvcc.Revision
	Events   []*mvccpb.Event
	Unread   *Unread // instead of Events

	Created, Canceled bool
	Compacted         mvcc.Revision // the floor, when that is why it was canceled
	Refused           error         // why it was canceled at once
	Tag               any

	bytes       int
	revisions   int     // with events; 0 for history that the watcher asked for, which is never divided
	held        instant // as the watcher was when its events were read
	prefetchDue bool
	prefetched  []Lookup // of the first Events
}

// firstRevision returns the revision of the first event, or mvcc.Latest if there is none.
func (r *Response) firstRevision() mvcc.Revision {
	switch {
	case r.Unread != nil:
		return r.Unread.rev
	case len(r.Events) > 0:
		return mvcc.Revision(r.Events[0].Kv.ModRevision)
	}
	return mvcc.Latest
}

// watcher is one watch. Guarded by Hub.mu.
type watcher struct {
	id       int64
	span     mvcc.Span
	start    mvcc.Revision // as requested
	noPut    bool
	noDel    bool
	fragment bool
	prevKV   bool
	tag      any
	stream   *Stream
	group    *group // nil once it is over
	next     mvcc.Revision
	reach    mvcc.Revision // how many revisions its next read of the history may cover
	probed   mvcc.Revision // next, when a probe last succeeded
	synced   bool          // in group.synced: has everything in [next, frontier]
	waiting  bool          // behind
	paused   bool          // behind, and reads nothing until Resume
	live     bool          // it has been synced, or asked for no history
	held     instant       // when it fell behind, if it was current before (W5)
	at       int           // in the set of its span that holds it
	member   int           // its index in group.members

	readsFrom uint64 // the value of Hub.unparked from which it reads remote history, once that is decided
	alone     bool   // a read together with other groups has failed

	batch []*mvccpb.Event // of the revisions being dispatched
}

func (w *watcher) drops(v *mvcc.Version) bool {
	if v.Tombstone() {
		return w.noDel
	}
	return w.noPut
}

// Stream is some watchers of one client, with one queue of responses. One goroutine calls Watch,
// Cancel and the progress methods, one (it may be the same) calls Next. Close ends it.
type Stream struct {
	memory Memory // may be nil
	hub    *Hub
	client string

	// Guarded by Hub.mu.
	watchers map[int64]*watcher
	shares   map[*group]*share
	lagging  map[*group]*share // those with watchers that are behind
	asked    []progress
	nextID   int64
	highest  mvcc.Revision // of all that was queued, progress of single watchers too
	over     bool
	probing  map[*group]context.CancelFunc // parked until their probes end
	resumes  resumes

	probes sync.WaitGroup

	asleep atomic.Bool  // in the hub's waker
	behind atomic.Int32 // watchers
	// dropped is set once a watcher was canceled as compacted although its history is not.
	dropped atomic.Bool
	taken   int // responses since the last look at the history; of Next's goroutine
	// looked is when the last look at the history began, if others wrote meanwhile, else zero; of
	// Next's goroutine.
	looked time.Time

	mu     sync.Mutex // guards below
	queue  []Response
	head   int
	bytes  int
	ready  chan struct{}
	room   chan struct{}
	closed bool

	batching batching

	// sending describes the last response that was taken. Next's goroutine writes it.
	sending      heldRevision
	sendingBytes int

	active instant // when the client last took something, while there were holds
	lapsed instant // holds up to this one have ended by a stall
}

// NewStream returns a stream without watchers.
func (h *Hub) NewStream() *Stream {
	h.streams.Add(1)
	return &Stream{
		hub: h, watchers: map[int64]*watcher{}, shares: map[*group]*share{}, lagging: map[*group]*share{},
		ready: make(chan struct{}, 1), room: make(chan struct{}, 1),
	}
}

// Ready signals that Next may have something.
func (s *Stream) Ready() <-chan struct{} { return s.ready }

func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// push queues a live response; false when there is no room.
func (s *Stream) push(r Response) bool {
	defer signal(s.ready)
	return s.pushQuietly(r)
}

// pushQuietly leaves it to the caller to wake the stream.
func (s *Stream) pushQuietly(r Response) bool {
	o := &s.hub.o
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return true
	}
	if n := len(s.queue) - s.head; n >= o.QueueMax+s.batching.credit || (n > 0 && s.bytes+r.bytes > s.hub.streamLimit(o.QueueBytesMax)) {
		return false
	}
	s.put(r)
	return true
}

// control queues a response that nobody can read again from history. Its kinds are bounded by who
// makes them: awaitRoom, progressMax and the number of watchers.
func (s *Stream) control(r Response) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.put(r)
		signal(s.ready)
	}
}

func (s *Stream) put(r Response) {
	if s.head > 0 && len(s.queue) == cap(s.queue) {
		n := copy(s.queue, s.queue[s.head:])
		clear(s.queue[n:])
		s.queue, s.head = s.queue[:n], 0
	}
	s.queue = append(s.queue, r)
	s.batching.queued(&r)
	s.addBytesLocked(r.bytes)
	s.hub.pending.Add(int64(len(r.Events)))
}

func (s *Stream) addBytesLocked(n int) {
	s.bytes += n
	s.hub.queued.Add(int64(n))
}

// pop takes the oldest response.
func (s *Stream) pop() (Response, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.head == len(s.queue) {
		s.sending, s.sendingBytes = heldRevision{}, 0
		s.batching.drained(s.behind.Load() > 0)
		return Response{}, false
	}
	r, whole := s.batching.take(&s.queue[s.head])
	s.sending, s.sendingBytes = r.heldRevision(), r.bytes
	if whole {
		s.queue[s.head] = Response{}
		s.head++
	}
	if s.head == len(s.queue) {
		s.queue, s.head = s.queue[:0], 0
		s.batching.drained(s.behind.Load() > 0)
	}
	s.addBytesLocked(-r.bytes)
	s.hub.pending.Add(-int64(len(r.Events)))
	if len(r.Events) > 0 {
		s.hub.sent.Add(uint64(len(r.Events)))
		s.hub.responses.Add(1)
	}
	signal(s.room)
	return r, true
}

func (s *Stream) waiting() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.queue) - s.head
}

// awaitRoom makes whoever reads the client's requests wait for the client to read its answers.
func (s *Stream) awaitRoom(ctx context.Context) error {
	for s.waiting() >= s.hub.o.QueueMax {
		select {
		case <-s.room:
		case <-ctx.Done():
			return ctx.Err()
		case <-s.hub.done:
			return ErrClosed
		}
	}
	return nil
}

// livePerScan is how many queued responses go out before watchers that are behind have a turn,
// unless the queue is rather full: what history brings comes on top of it.
const livePerScan = 16

// Next returns the next response; false when there is none, and then Ready signals the next. For
// watchers that are behind it reads history, which takes as long as it takes.
func (s *Stream) Next(ctx context.Context) (Response, bool, error) {
	for {
		behind := s.behind.Load() > 0
		if behind || s.sending.held != 0 {
			s.renew()
		}
		if !behind || s.taken < livePerScan || s.waiting() > s.hub.o.QueueMax/2 {
			s.prefetch(ctx)
			if r, ok := s.pop(); ok {
				s.taken++
				return r, true, nil
			}
		}
		if !behind {
			return Response{}, false, nil
		}
		s.taken = 0
		err := s.catchUp(s.Brief(ctx))
		if errors.Is(err, errMustWait) {
			err = s.catchUp(ctx)
		}
		if errors.Is(err, errNoneBehind) {
			r, ok := s.pop()
			return r, ok, nil
		} else if err != nil {
			return Response{}, false, err
		}
	}
}

// Watch adds a watcher. What becomes of it is in the responses: created, or created and refused.
// An error means that ctx or the hub has ended.
func (s *Stream) Watch(ctx context.Context, req Request) error {
	return s.create(ctx, &req, func(w *watcher, current mvcc.Revision) { s.startLocked(w, &req, current) })
}

// create makes a watcher and passes it to created, with Hub.mu held, or else queues the refusal.
func (s *Stream) create(ctx context.Context, req *Request, created func(w *watcher, current mvcc.Revision)) error {
	if err := s.awaitRoom(ctx); err != nil {
		return err
	}
	h := s.hub
	current := h.Current()
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.over {
		return ErrClosed
	}
	w, err := s.addLocked(req, current)
	if err != nil {
		s.control(Response{ID: AllWatchers, Revision: current, Created: true, Canceled: true, Refused: err, Tag: req.Tag})
		return nil
	}
	created(w, current)
	return nil
}

// startLocked confirms a new watcher, and makes it catch up or follow.
func (s *Stream) startLocked(w *watcher, req *Request, current mvcc.Revision) {
	h := s.hub
	s.control(Response{ID: w.id, Revision: w.createdRevision(current), Created: true, Tag: req.Tag})
	s.highest = max(s.highest, current)
	if w.next <= w.group.frontier || req.Start > 0 && req.Start < h.floorLocked(w.group.sources) {
		if req.Start == 0 || req.Start > current && req.Start >= h.hint { // current may lag behind an acknowledged compaction
			s.hold(w) // the frontier has moved since current was read
		}
		s.addBehind(w)
	} else {
		w.synced, w.live = true, true
		w.group.synced.add(w)
	}
	// What was fed since the group was made may have found nobody to wake the hub for.
	signal(h.wake)
}

// addLocked checks a request and makes its watcher. Called with Hub.mu held.
func (s *Stream) addLocked(req *Request, current mvcc.Revision) (*watcher, error) {
	h := s.hub
	if req.Span.Empty() {
		return nil, ErrEmptyRange
	}
	id := req.ID
	if id == 0 {
		for id = s.nextID; s.watchers[id] != nil; id++ {
		}
	} else if s.watchers[id] != nil {
		return nil, ErrDuplicateID
	}
	if h.watchers.Load() >= int64(h.o.WatchersMax) {
		return nil, ErrTooMany
	}
	w := &watcher{id: id, span: req.Span, start: req.Start, noPut: req.NoPut, noDel: req.NoDelete, fragment: req.Fragment, prevKV: req.PrevKV, tag: req.Tag, stream: s, next: req.Start}
	// Whatever is current now, the regions of this span may not be complete through it; then the
	// watcher is silent until they are (C9).
	if w.start == 0 {
		w.next = current + 1
	}
	w.live = w.next > current
	if !h.joinLocked(w) {
		return nil, ErrNotHere
	}
	h.coverLocked(w)
	if req.ID == 0 {
		s.nextID = id + 1
	}
	s.watchers[id] = w
	h.watchers.Add(1)
	return w, nil
}

// Refuse queues the answer to a watch that the caller refuses.
func (s *Stream) Refuse(ctx context.Context, err error) error {
	if err := s.awaitRoom(ctx); err != nil {
		return err
	}
	s.control(Response{ID: AllWatchers, Revision: s.hub.Current(), Created: true, Canceled: true, Refused: err})
	return nil
}

// Cancel ends a watcher; an unknown id has no answer. An error means that ctx or the hub has ended.
func (s *Stream) Cancel(ctx context.Context, id int64) error {
	if err := s.awaitRoom(ctx); err != nil {
		return err
	}
	current := s.hub.Current()
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	w := s.watchers[id]
	if w == nil {
		return nil
	}
	s.end(w)
	s.remove(w)
	s.resumes.canceled()
	s.control(Response{ID: id, Revision: current, Canceled: true, Tag: w.tag})
	return nil
}

// Led says whether every region that the stream watches has a leader as far as is known here. Who
// requires one is better served elsewhere when that has not been so for a while (W2). Any goroutine.
func (s *Stream) Led() bool {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	for g := range s.shares {
		for _, src := range g.sources {
			if !src.live.Led() {
				return false
			}
		}
	}
	return true
}

// end takes a watcher out of everything but the stream's list, where it still counts. Called with
// Hub.mu held.
func (s *Stream) end(w *watcher) {
	if w.group == nil {
		return // its history was compacted
	}
	s.dropBehind(w)
	s.hub.leaveLocked(w)
}

// remove takes a watcher that has ended off the list. Called with Hub.mu held.
func (s *Stream) remove(w *watcher) {
	delete(s.watchers, w.id)
	s.hub.watchers.Add(-1)
}

// addBehind and dropBehind keep the list of watchers that read history. Called with Hub.mu held.
func (s *Stream) addBehind(w *watcher) {
	sh := s.shares[w.group]
	sh.first = nil
	if !w.waiting {
		w.waiting = true
		sh.late[w], s.lagging[w.group] = struct{}{}, sh
		if s.behind.Add(1) == 1 {
			s.hub.lateSince[s] = s.hub.o.Now()
		}
		s.hub.behind.Add(1)
		signal(s.ready)
	}
}

func (s *Stream) dropBehind(w *watcher) {
	if w.waiting {
		w.waiting = false
		sh := s.shares[w.group]
		sh.first = nil
		delete(sh.late, w)
		if len(sh.late) == 0 {
			delete(s.lagging, w.group)
		}
		if s.behind.Add(-1) == 0 {
			delete(s.hub.lateSince, s)
			if len(s.asked) > 0 {
				signal(s.hub.wake)
			}
		}
		s.hub.behind.Add(-1)
	}
}

// Close ends the stream's watchers. Next returns nothing any more.
func (s *Stream) Close() {
	h := s.hub
	h.mu.Lock()
	if s.over {
		h.mu.Unlock()
		return
	}
	s.over = true
	// In this order, because groups that end leave the hub's list in another one.
	for _, id := range slices.Sorted(maps.Keys(s.watchers)) {
		w := s.watchers[id]
		s.end(w)
		s.remove(w)
	}
	delete(h.asking, s)
	delete(h.holding, s)
	for _, cancel := range s.probing {
		cancel()
	}
	h.mu.Unlock()
	s.probes.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, r := range s.queue[s.head:] {
		h.pending.Add(-int64(len(r.Events)))
	}
	h.queued.Add(-int64(s.bytes))
	s.queue, s.head, s.bytes = nil, 0, 0
	h.streams.Add(-1)
}
