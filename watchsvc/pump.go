package watchsvc

import (
	"slices"
	"time"

	"braid/mvcc"
)

// run is the hub's goroutine: it gives the hub a turn whenever somebody wakes it, and while
// progress requests wait.
func (h *Hub) run() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		select {
		case <-h.done:
			return
		case <-h.wake:
		case <-timer.C:
		}
		if h.Turn() {
			timer.Reset(waitingTurn)
		}
	}
}

// Turn releases what may be released and looks after progress requests. It says whether some of those, or
// parked groups, still wait, which want another turn after a while even if nobody wakes the hub. One goroutine at a time.
func (h *Hub) Turn() (waiting bool) {
	for h.pump() {
	}
	h.confirm()
	waiting = h.resolve(h.o.Now())
	return h.unpark(h.o.Now()) || waiting
}

// pump brings every group up to what its regions are complete through; true when it stopped at
// its budget.
func (h *Hub) pump() (more bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.groups) == 0 {
		h.loose = nil
		return false
	}
	// First how far they are, then what was fed: what a source counts on was fed before.
	h.poll()
	for _, g := range h.dueGroups() {
		more = h.release(g) || more
	}
	return h.settle() || more
}

// dueGroups returns the groups that may have events to release, and advances the others. Called with mu held.
func (h *Hub) dueGroups() []*group {
	h.win.Lock()
	defer h.win.Unlock()
	due := h.scratch.due[:0]
	for _, g := range h.order {
		sources := h.win.m.reduce(g.sources, g.frontier)
		changed := slices.ContainsFunc(sources, func(s *source) bool { return s.lastChange() > g.frontier })
		if changed && len(g.sources) > 1 {
			for _, s := range sources {
				if s != &h.win.m.idle { // which stands for local replicas, and has no Source
					s.live.Awaited()
				}
			}
		}
		switch upto := h.win.m.Through(sources); {
		case upto <= g.frontier:
		case changed:
			due = append(due, g)
		default:
			g.frontier = upto
		}
	}
	h.scratch.due = due
	return due
}

// release gives a group's watchers what has become whole. Called with mu held.
func (h *Hub) release(g *group) (more bool) {
	h.win.Lock()
	sources := h.win.m.reduce(g.sources, g.frontier)
	upto := h.win.m.Through(sources)
	if upto <= g.frontier {
		h.win.Unlock()
		return false
	}
	events, end, ok := h.win.m.Collect(h.scratch.events[:0], sources, g.frontier, upto, pumpRevisions)
	h.win.Unlock()
	if !ok {
		// The window has moved on, or a snapshot came: everybody reads the history.
		next := g.frontier + 1
		g.synced.each(func(w *watcher) {
			w.stream.hold(w)
			h.fallBehind(w, max(w.next, next))
		})
		g.synced = index{}
		g.frontier = upto
		return false
	}
	h.dispatch(g, events)
	g.frontier = end
	clear(events)
	h.scratch.events = events[:0]
	return end < upto
}

// fallBehind makes a watcher, which the caller takes off the index, read again from next. Called
// with mu held.
func (h *Hub) fallBehind(w *watcher, next mvcc.Revision) {
	w.synced, w.next = false, next
	w.stream.addBehind(w)
}
