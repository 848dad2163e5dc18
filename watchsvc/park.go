package watchsvc

import (
	"time"

	"braid/mvcc"
)

// A stream reads history on the goroutine that sends its responses. Waiting there for a region whose replicas are
// all unreachable would hold up the stream's other watchers, so such a group is parked, and tried again later.

// parkFor is how long a group stays parked at most.
const parkFor = 100 * time.Millisecond

// park parks a group whose history is unreachable, if the stream has other groups. Otherwise the read may as well
// wait, and fail, which sends the client to another node.
func (s *Stream) park(g *group, span mvcc.Span, to mvcc.Revision) bool {
	h := s.hub
	if h.o.History.Reachable(span, to) {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !s.watchesBeyond(g) {
		return false
	}
	h.parkLocked(streamGroup{s, g})
	return true
}

func (h *Hub) parkLocked(p streamGroup) {
	if len(h.parked) == 0 {
		h.parked, h.unparkAt = map[streamGroup]bool{}, h.o.Now().Add(parkFor)
		signal(h.wake)
	}
	h.parked[p] = true
}

// isParked reports whether a group must not be read now. Called with Hub.mu held.
func (s *Stream) isParked(g *group) bool {
	return s.hub.parked[streamGroup{s, g}] || s.probing[g] != nil
}

// watchesBeyond reports whether the stream has a watcher in another group. Called with Hub.mu held.
func (s *Stream) watchesBeyond(g *group) bool {
	for other := range s.shares {
		if other != g {
			return true
		}
	}
	return false
}

type streamGroup struct {
	stream *Stream
	group  *group // nil for the watchers that are gathering
}

// unpark makes streams try their parked groups again if it is time, and says whether some remain parked.
func (h *Hub) unpark(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.parked) > 0 && !now.Before(h.unparkAt) {
		for p := range h.parked {
			if p.group == nil {
				p.stream.endGathering()
			}
			signal(p.stream.ready)
		}
		h.parked = nil
		h.unparked++
	}
	return len(h.parked) > 0
}
