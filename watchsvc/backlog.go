package watchsvc

import (
	"time"

	"braid/mvcc"
)

// Backlog describes a stream that has watchers which read history instead of live events.
type Backlog struct {
	Client   string
	Watchers int           // that are behind
	Age      time.Duration // since the stream last had none
	// Span and Revisions are those of the watcher that is furthest behind.
	Span      mvcc.Span
	Revisions int64
}

// SetClient names the stream's client in backlogs. It must be called before Watch.
func (s *Stream) SetClient(address string) { s.client = address }

// Backlogs returns the streams that are behind. Watchers that keep up cost it nothing.
func (h *Hub) Backlogs() map[*Stream]Backlog {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.o.Now()
	backlogs := make(map[*Stream]Backlog, len(h.lateSince))
	for s, since := range h.lateSince {
		b := Backlog{Client: s.client, Watchers: int(s.behind.Load()), Age: now.Sub(since)}
		for w := range s.late {
			if w.group == nil {
				continue
			}
			if lag := int64(w.group.frontier - w.next + 1); lag >= b.Revisions {
				b.Span, b.Revisions = w.span, lag
			}
		}
		backlogs[s] = b
	}
	return backlogs
}
