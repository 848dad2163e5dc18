package watchsvc

import (
	"sort"

	"braid/mvcc"
)

// A burst of revisions is queued a few to an entry, so that it does not fill a queue. Whether an entry is sent as one
// response is decided when it is taken (see batching).

// burstRevisions is how many revisions must be released together. A client that waits for each write makes one or two.
const burstRevisions = 8

// eventsAbove returns the events after a revision.
func eventsAbove(events []*Event, rev mvcc.Revision) []*Event {
	return events[sort.Search(len(events), func(i int) bool { return events[i].Mod > rev }):]
}

// firstRevision returns the events that share the revision of the first.
func firstRevision(events []*Event) []*Event {
	n := 1
	for n < len(events) && events[n].Mod == events[0].Mod {
		n++
	}
	return events[:n]
}

// firstRevisions returns the first revision's events, and further whole revisions within the limits.
func firstRevisions(events []*Event, revsMax, bytesMax int) []*Event {
	n, size := 0, 0
	for revs := 0; revs < revsMax && n < len(events); revs++ {
		revision := firstRevision(events[n:])
		for _, e := range revision {
			size += e.size()
		}
		if revs > 0 && size > bytesMax {
			break
		}
		n += len(revision)
	}
	return events[:n]
}

func isBurst(events []*Event) bool {
	revs := 0
	for ; len(events) > 0 && revs < burstRevisions; revs++ {
		events = events[len(firstRevision(events)):]
	}
	return revs == burstRevisions
}

// burstBytes bounds an entry of several revisions. A queue full of those, with one being sent and one refused, must not
// count as swamped by large revisions, or a slow client would be held (W5).
func (o *Options) burstBytes() int { return min(o.ScanBytes/(o.QueueMax+2), o.BatchBytes) }

// dispatch puts events into the queues of the watchers that they concern. Called with mu held.
func (h *Hub) dispatch(g *group, events []*Event) {
	revsMax := 1
	if isBurst(events) {
		revsMax = h.o.BatchRevisions
	}
	bytesMax := h.o.burstBytes()
	for len(events) > 0 {
		part := firstRevisions(events, revsMax, bytesMax)
		h.respond(g, part)
		events = events[len(part):]
	}
}

// respond queues responses for the watchers that some of the events concern. Called with mu held.
func (h *Hub) respond(g *group, events []*Event) {
	touched := h.scratch.touched[:0]
	for _, e := range events {
		g.synced.match(e.Key, func(w *watcher) {
			if e.Mod < w.next || w.drops(&e.Version) {
				return
			}
			if len(w.batch) == 0 {
				touched = append(touched, w)
			}
			w.batch = append(w.batch, e.proto())
		})
	}
	for _, w := range touched {
		h.queueBatch(w, len(touched))
	}
	clear(touched)
	h.scratch.touched = touched[:0]
}

// queueBatch queues the batch of one of so many watchers, or puts the watcher behind. Called with mu held.
func (h *Hub) queueBatch(w *watcher, of int) {
	for len(w.batch) > 0 {
		r := w.takeResponse()
		if !w.stream.pushQuietly(r) {
			if w.stream.swamped(r.bytes) {
				w.stream.hold(w)
			}
			w.group.synced.remove(w)
			h.fallBehind(w, mvcc.Revision(r.Events[0].Kv.ModRevision))
			break
		}
		h.waker.wake(w.stream, of)
		w.stream.highest = max(w.stream.highest, r.Revision)
	}
	w.batch = nil
}

// takeResponse returns the batch as a response, whose header is its last revision (W7). With previous values it takes
// only one revision, since their size is not known, and several could exceed what the client accepts.
func (w *watcher) takeResponse() Response {
	r := Response{ID: w.id, Tag: w.tag, prefetchDue: w.prevKV}
	n := 0
	for _, e := range w.batch {
		rev := mvcc.Revision(e.Kv.ModRevision)
		if w.prevKV && n > 0 && rev != r.Revision {
			break
		}
		if rev != r.Revision {
			r.revisions++
		}
		r.Revision = rev
		r.bytes += len(e.Kv.Key) + len(e.Kv.Value) + eventOverheadBytes
		n++
	}
	r.Events, w.batch = w.batch[:n:n], w.batch[n:]
	return r
}
