package watchsvc

import (
	"context"
	"errors"
	"slices"

	"braid/mvcc"
)

// ErrRevisionTooLarge is why a watcher is canceled whose events of one revision do not fit in memory.
// The revision is reported as compacted, which makes clients list again.
var ErrRevisionTooLarge = errors.New("braid: the events of one revision exceed the memory budget")

// Memory admits a stream's reads of the history. Next calls it without a lock, so it may wait.
type Memory interface {
	// Reserve precedes each read.
	Reserve(ctx context.Context, bytes int) error
	// Grow adds to the reservation, because a revision is read whole. It may return ErrRevisionTooLarge.
	Grow(ctx context.Context, bytes int) error
}

// SetMemory must be called before Next. Without it, every read is admitted.
func (s *Stream) SetMemory(m Memory) { s.memory = m }

// pressedBytes replaces a stream's limits while the queues together exceed TotalQueueBytes.
const pressedBytes = 64 << 10

func (h *Hub) streamLimit(usual int) int {
	if h.queued.Load() > int64(h.o.TotalQueueBytes) {
		return min(usual, pressedBytes)
	}
	return usual
}

// admit keeps the stream's reservation ahead of what a read of the history has found.
func (s *Stream) admit(ctx context.Context, c *catchup) error {
	step := 2 * s.hub.o.ScanBytes
	switch used := c.bytes + c.refs*8; {
	case s.memory == nil:
	case c.admitted == 0: // a short read must not wait for the memory of a long one
		c.admitted = 4 * min(c.bytesMax, step/4)
		return s.memory.Reserve(ctx, c.admitted)
	case c.admitted < step && used > c.admitted:
		c.admitted = step
		if err := s.memory.Reserve(ctx, step); err != nil {
			return err
		}
		return s.admit(ctx, c)
	case c.bytes > step && used > c.admitted:
		step += used - c.admitted
		c.admitted += step
		return s.memory.Grow(ctx, step)
	}
	return nil
}

// dropRevision delivers what precedes the revision that is too large, and cancels the watchers that
// have most of it. The others read it again.
func (s *Stream) dropRevision(c *catchup, g *group) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	most := 0
	for _, b := range c.found {
		if b.rev == c.rev {
			most = max(most, b.bytes)
		}
	}
	var over []*watcher
	for _, w := range c.members {
		if b := c.found[w]; b != nil && b.rev == c.rev {
			if b.bytes > most/2 {
				over = append(over, w)
			}
			b.open, b.bytes = nil, 0
		}
	}
	s.endCompacted(g)
	s.finish(c, g, c.whole)
	for _, w := range over {
		s.cancelTooLargeLocked(w, c.rev)
	}
}

func (s *Stream) cancelTooLargeLocked(w *watcher, rev mvcc.Revision) {
	if w != nil && w.group != nil {
		s.end(w)
		s.dropped.Store(true)
		s.control(Response{ID: w.id, Canceled: true, Compacted: rev + 1, Refused: ErrRevisionTooLarge, Tag: w.tag})
	}
}

// Dropped reports whether the stream has no watcher left, and lost one that etcd would have served: to a revision that
// is too large, or incomplete (W6), or to Revoke.
func (s *Stream) Dropped() bool {
	if !s.dropped.Load() {
		return false
	}
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	return !s.watchesBeyond(nil)
}

// Drop cancels the watcher of the events that Next just returned, which the caller found too large to
// send. Its later responses are dropped too, since they would hide the gap.
func (s *Stream) Drop(r *Response) {
	h := s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	_, canceled := s.unqueue(r.ID)
	if !canceled {
		s.cancelTooLargeLocked(s.watchers[r.ID], mvcc.Revision(r.Events[len(r.Events)-1].Kv.ModRevision))
	}
}

// unqueue removes a watcher's responses, and turns the progress responses that speak for it into requests again. It
// stops at the watcher's cancellation, after which the id may be another's, and reports whether there is one. first is
// the lowest revision of the removed events, or mvcc.Latest. Called with Hub.mu held.
func (s *Stream) unqueue(id int64) (first mvcc.Revision, canceled bool) {
	h := s.hub
	first = mvcc.Latest
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := slices.DeleteFunc(s.queue[s.head:], func(q Response) bool {
		canceled = canceled || q.ID == id && q.Canceled
		if canceled || q.ID != id && (q.ID != AllWatchers || q.Created) {
			return false
		}
		if q.ID == AllWatchers {
			s.ask(progress{target: q.Revision, at: h.o.Now()})
		}
		first = min(first, q.firstRevision())
		s.batching.removed(&q)
		s.bytes -= q.bytes
		h.queued.Add(-int64(q.bytes))
		h.pending.Add(-int64(len(q.Events)))
		return true
	})
	s.queue = s.queue[:s.head+len(kept)]
	signal(s.room)
	return first, canceled
}
