package watchsvc

import (
	"sync"
	"sync/atomic"
	"time"

	"braid/mvcc"
)

// progressMax bounds the requests of a stream that wait, and how far their responses may exceed QueueMax.
// Further requests are dropped, as etcd drops those that find its event channel full.
const progressMax = 128

// progress is a request that waits.
type progress struct {
	target mvcc.Revision
	until  time.Time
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
	if w == nil || !w.synced || !w.started() {
		return
	}
	if rev := w.group.frontier; s.push(Response{ID: id, Revision: rev, Tag: w.tag}) {
		s.highest = max(s.highest, rev) // an answer for all watchers must not be below it
	}
}

// started reports whether the watcher's group has reached its start, and what it was sent in an earlier group.
func (w *watcher) started() bool { return w.group.frontier >= max(w.start, w.next-1) }

// RequestProgress asks for one progress response that speaks for all watchers. As in etcd there is
// none while a watcher is behind or begins in the future, and none without watchers. It covers every write that was
// acknowledged before the request, unless that takes longer than Options.ProgressWait.
func (s *Stream) RequestProgress() {
	h := s.hub
	target := h.Current()
	h.mu.Lock()
	defer h.mu.Unlock()
	s.awaitSources(target) // even if the request is dropped, since the client will repeat it
	if len(s.watchers) == 0 || s.behind.Load() > 0 || len(s.asked) >= progressMax || s.waiting()+len(s.asked) >= h.o.QueueMax+progressMax || s.over {
		return
	}
	c := &h.confirmations
	c.wanted = c.begun + 1
	s.asked = append(s.asked, progress{target: target, until: h.o.Now().Add(h.o.ProgressWait), confirmation: c.wanted})
	h.asking[s] = struct{}{}
	signal(h.wake)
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

// resolve answers progress requests that can be answered now, forgets those whose time is up, and
// says whether some still wait.
func (h *Hub) resolve(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.asking {
		s.answerProgress(now)
		if len(s.asked) == 0 {
			delete(h.asking, s)
		}
	}
	return len(h.asking) > 0
}

// answerProgress answers what can be answered. Called with Hub.mu held.
func (s *Stream) answerProgress(now time.Time) {
	if len(s.shares) == 0 || s.behind.Load() > 0 {
		s.asked = nil
		return
	}
	least := mvcc.Latest
	for g := range s.shares {
		least = min(least, g.frontier)
	}
	started, lastStart := sync.OnceValue(s.started), sync.OnceValue(s.lastStart)
	kept := s.asked[:0]
	var awaited mvcc.Revision
	for _, p := range s.asked {
		if c := &s.hub.confirmations; p.confirmation != 0 && p.confirmation <= c.ended.Load() {
			p.target, p.confirmation = max(p.target, mvcc.Revision(c.revision.Load())), 0
			if lastStart() > p.target {
				continue
			}
		}
		covered := p.confirmation == 0 && least >= p.target
		expired := !now.Before(p.until)
		switch {
		// Below what the stream has already sent it would be a step back.
		case least >= s.highest && (covered || expired) && started():
			s.control(Response{ID: AllWatchers, Revision: least})
			s.highest = max(s.highest, least)
		case !expired:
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

// lastStart returns the highest start revision of the watchers. Called with Hub.mu held.
func (s *Stream) lastStart() (rev mvcc.Revision) {
	for _, w := range s.watchers {
		if w.group != nil {
			rev = max(rev, w.start)
		}
	}
	return rev
}

// started reports whether all watchers have. Called with Hub.mu held.
func (s *Stream) started() bool {
	for _, w := range s.watchers {
		if w.group != nil && !w.started() {
			return false
		}
	}
	return true
}
