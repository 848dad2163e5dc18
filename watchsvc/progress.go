package watchsvc

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"braid/mvcc"
)

// progressMax bounds the requests of a stream that wait, and how far their responses may exceed QueueMax.
// Further requests are dropped, as etcd drops those that find its event channel full.
const progressMax = 128

// commonWait is how long a request waits for a revision that all watchers share. There may never be one if a stream has
// steady events from a near region and also watches a distant one. Each watcher then gets a response of its own.
const commonWait = time.Second

// progress is a request that waits.
type progress struct {
	target mvcc.Revision
	// start is the highest start revision of the watchers at the time of the request.
	start mvcc.Revision
	at    time.Time
	// confirmation is the number of the one that will raise target, or 0 once it has.
	confirmation uint64
}

// confirmations are the hub's calls of Options.Confirm, numbered from 1. One is in flight at a time. A request waits
// for one that begins after it, since an earlier one may miss a write that was acknowledged before the request.
type confirmations struct {
	wanted, begun uint64 // guarded by Hub.mu
	// The results arrive on a goroutine that linearizable reads depend on, and that must not wait for Hub.mu.
	ended    atomic.Uint64
	revision atomic.Int64 // the highest confirmed; set before ended
}

// confirm begins a confirmation if a request waits for one.
func (h *Hub) confirm() {
	h.mu.Lock()
	c := &h.confirmations
	due := c.wanted > c.begun && c.begun == c.ended.Load()
	if due {
		c.begun++
	}
	h.mu.Unlock()
	if due {
		h.o.Confirm(h.confirmed)
	}
}

func (h *Hub) confirmed(rev mvcc.Revision) {
	c := &h.confirmations
	c.revision.Store(max(c.revision.Load(), int64(rev)))
	c.ended.Add(1)
	signal(h.wake)
}

// Progress queues a progress response of one watcher if it has everything there is.
func (s *Stream) Progress(id int64) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	w := s.watchers[id]
	if w == nil || !w.synced || !w.resolved() || w.start > w.group.frontier {
		return
	}
	if rev := w.group.frontier; s.push(Response{ID: id, Revision: rev, Tag: w.tag}) {
		s.highest = max(s.highest, rev) // an answer for all watchers must not be below it
	}
}

// resolved reports whether the watcher's group has reached the revision before the watcher's next one.
func (w *watcher) resolved() bool { return w.group.frontier >= w.next-1 }

// RequestProgress asks for one progress response that speaks for all watchers. As in etcd there is none if a watcher
// still reads the history that it asked for or begins in the future, and none without watchers. Any other request waits
// until the watchers have caught up. The response covers every write that was acknowledged before the request, unless
// that takes longer than Options.ProgressWait.
func (s *Stream) RequestProgress() {
	h := s.hub
	target := h.Current()
	h.mu.Lock()
	defer h.mu.Unlock()
	s.awaitSources(target) // even if the request is dropped, since the client will repeat it
	if len(s.watchers) == 0 || s.readsOldHistory() || len(s.asked) >= progressMax || s.waiting()+len(s.asked) >= h.o.QueueMax+progressMax || s.over {
		return
	}
	c := &h.confirmations
	c.wanted = c.begun + 1
	s.ask(progress{target: target, start: s.lastStart(), at: h.o.Now(), confirmation: c.wanted})
}

// ask makes a request wait. Called with Hub.mu held.
func (s *Stream) ask(p progress) {
	s.asked = append(s.asked, p)
	s.hub.asking[s] = struct{}{}
	signal(s.hub.wake)
}

// readsOldHistory reports whether a watcher from the past has yet to catch up. Called with Hub.mu held.
func (s *Stream) readsOldHistory() bool {
	for w := range s.late {
		if !w.live {
			return true
		}
	}
	return false
}

// awaitSources has the stream's remote sources advance for a progress request. Called with Hub.mu held.
func (s *Stream) awaitSources(target mvcc.Revision) {
	for g := range s.shares {
		for _, src := range g.sources {
			if len(s.shares) == 1 {
				src.live.AwaitedThrough(max(target, s.highest))
			} else {
				src.live.Awaited() // the response must also cover what the other groups send meanwhile
			}
		}
	}
}

// resolve responds to the progress requests that are due, and reports whether others need a later turn. A stream with
// a watcher that is behind needs none, since it wakes the hub when that has caught up.
func (h *Hub) resolve(now time.Time) (waiting bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.asking {
		if s.behind.Load() > 0 {
			continue
		}
		s.answerProgress(now)
		if len(s.asked) == 0 {
			delete(h.asking, s)
		} else {
			waiting = true
		}
	}
	return waiting
}

// answerProgress responds to the requests that are due. No watcher may be behind. Called with Hub.mu held.
func (s *Stream) answerProgress(now time.Time) {
	if len(s.shares) == 0 {
		s.asked = nil
		return
	}
	least := mvcc.Latest
	for g := range s.shares {
		least = min(least, g.frontier)
	}
	// A response below what the stream has sent, or below a watcher's start, would make clientv3 resume too early.
	common := sync.OnceValue(func() bool { return least >= s.highest && s.resolved() })
	kept := s.asked[:0]
	var awaited mvcc.Revision
	for _, p := range s.asked {
		if c := &s.hub.confirmations; p.confirmation != 0 && p.confirmation <= c.ended.Load() {
			p.target, p.confirmation = max(p.target, mvcc.Revision(c.revision.Load())), 0
			if p.start > p.target {
				continue
			}
		}
		waited := now.Sub(p.at)
		covered := p.confirmation == 0 && least >= p.target
		due := least >= p.start && (covered || waited >= s.hub.o.ProgressWait)
		switch {
		case due && common():
			s.control(Response{ID: AllWatchers, Revision: least})
			s.highest = max(s.highest, least)
		case due && waited >= commonWait && least >= p.target && s.waiting() < s.hub.o.QueueMax:
			s.progressEach()
		default:
			kept = append(kept, p)
			awaited = max(awaited, p.target)
		}
	}
	s.asked = kept
	if len(kept) > 0 {
		// The targets may have risen, a new watcher may have been told a higher revision, or the sources may have changed.
		s.awaitSources(awaited)
	}
}

// progressEach gives each watcher that has begun a response with its own revision. Called with Hub.mu held.
func (s *Stream) progressEach() {
	for _, id := range slices.Sorted(maps.Keys(s.watchers)) {
		if w := s.watchers[id]; w.group != nil && w.resolved() {
			s.control(Response{ID: id, Revision: w.group.frontier, Tag: w.tag})
			s.highest = max(s.highest, w.group.frontier)
		}
	}
}

// lastStart returns the highest start revision of the watchers. Called with Hub.mu held.
func (s *Stream) lastStart() (rev mvcc.Revision) {
	for _, w := range s.watchers {
		if w.group != nil {
			rev = max(rev, w.start)
		}
	}
	return rev
}

// resolved reports whether all watchers are. Called with Hub.mu held.
func (s *Stream) resolved() bool {
	for _, w := range s.watchers {
		if w.group != nil && !w.resolved() {
			return false
		}
	}
	return true
}
