package watchsvc

import (
	"time"

	"braid/mvcc"
)

// A current watcher falls behind when a large deletion bypasses the window, or large revisions fill its queue. It is
// then held (W5): a compaction cancels it only once the history is collected, and Oldest asks MVCC GC to wait. A hold
// ends when the watcher has caught up, or its client has stalled.

// stallAfter is how long a client may take nothing without losing its holds.
const stallAfter = 10 * time.Second

// instant is a time after Hub.origin. Zero means none.
type instant time.Duration

func (h *Hub) instant() instant { return instant(h.o.Now().Sub(h.origin)) + 1 }

// heldRevision is the first revision of a response whose events or previous values are yet to be read.
type heldRevision struct {
	rev  mvcc.Revision
	held instant
}

func (r *Response) heldRevision() heldRevision {
	if r.held == 0 {
		return heldRevision{}
	}
	return heldRevision{r.firstRevision(), r.held}
}

// hold is for a current watcher that falls behind. Called with Hub.mu held.
func (s *Stream) hold(w *watcher) {
	w.held = s.hub.instant()
	s.hub.holding[s] = struct{}{}
}

// swamped reports whether a queue that refused a response is full because of large ones. Otherwise the client is
// slow, and etcd would not keep its watcher either.
func (s *Stream) swamped(refusedBytes int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := &s.hub.o
	return s.sendingBytes+s.bytes+refusedBytes > o.ScanBytes+s.batching.credit*o.burstBytes()
}

// lapseLocked ends the holds under which the client has stalled. Called with Stream.mu held.
func (s *Stream) lapseLocked(now instant) {
	if stalled := now - instant(stallAfter); s.active <= stalled {
		s.lapsed = stalled
	}
}

// renew records that the client has taken something.
func (s *Stream) renew() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.hub.instant()
	s.lapseLocked(now)
	s.active = now
}

func (s *Stream) holds(held instant) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return held > s.lapsed
}

// Oldest returns the lowest revision whose state a current or held watcher may need, or 0. A current one counts
// because the next revision may be a large deletion.
func (h *Hub) Oldest() mvcc.Revision {
	h.mu.Lock()
	defer h.mu.Unlock()
	next := mvcc.Latest
	for _, g := range h.order {
		next = min(next, g.frontier+1)
	}
	for s := range h.holding {
		first := s.firstHeld()
		if next = min(next, first); first == mvcc.Latest {
			delete(h.holding, s)
		}
	}
	if next == mvcc.Latest {
		return 0
	}
	return max(next-1, 1) // for previous values
}

// firstHeld returns the first revision that has not been sent under a hold, or mvcc.Latest. Called with Hub.mu held.
func (s *Stream) firstHeld() mvcc.Revision {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lapseLocked(s.hub.instant())
	first := mvcc.Latest
	add := func(r heldRevision) {
		if r.held > s.lapsed {
			first = min(first, r.rev)
		}
	}
	add(s.sending)
	for i := s.head; i < len(s.queue); i++ {
		add(s.queue[i].heldRevision())
	}
	for w := range s.late {
		add(heldRevision{w.next, w.held})
	}
	return first
}

// collectedLocked is the highest GC threshold known for some regions. Called with mu held.
func (h *Hub) collectedLocked(sources []*source) mvcc.Revision {
	threshold := mvcc.Revision(-1)
	for _, s := range sources {
		threshold = max(threshold, s.live.Collected())
	}
	return threshold
}

// limitOf returns the revision below which a watcher gets no history of a span, and whether regions cover the span.
func (h *Hub) limitOf(span mvcc.Span, held bool) (limit mvcc.Revision, covered bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.win.Lock()
	sources, covered := h.win.m.Cover(span)
	h.win.Unlock()
	if held {
		return h.collectedLocked(sources), covered
	}
	return h.floorLocked(sources), covered
}
