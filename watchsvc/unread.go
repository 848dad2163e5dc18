package watchsvc

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
)

// A watcher that accepts fragments gets a revision of any size in bounded memory: its queue holds only an Unread,
// and the events are read while they are sent.

// unreadScans is the size of a revision, in units of Options.ScanBytes, from which it is left unread.
const unreadScans = 2

var errLeftUnread = errors.New("watchsvc: the revision is left unread")

// ErrCompactedMidway means that a revision was compacted while its fragments were sent. The stream must end, so that
// its client drops them.
var ErrCompactedMidway = errors.New("braid: a revision was compacted while it was sent")

// Unread stands for a watcher's events of one revision, of which there is at least one.
type Unread struct {
	watcher *watcher
	rev     mvcc.Revision
	held    instant
}

// leaveUnread delivers what precedes the revision being read, and an Unread to each watcher that accepts fragments
// and has events in it. The others read it again.
func (s *Stream) leaveUnread(c *catchup, g *group) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	var takers []*watcher
	for _, w := range c.members {
		if b := c.found[w]; b != nil && b.rev == c.rev {
			if b.open, b.bytes = nil, 0; w.fragment {
				takers = append(takers, w)
			}
		}
	}
	s.endCompacted(g)
	s.finish(c, g, c.whole)
	for _, w := range takers {
		if w.group == g && w.waiting && w.next == c.rev {
			s.control(Response{ID: w.id, Revision: c.rev, Tag: w.tag, Unread: &Unread{w, c.rev, w.held}, held: w.held})
			s.highest = max(s.highest, c.rev)
			if w.next++; w.next > g.frontier {
				s.goLive(w)
			}
		}
	}
}

// Read passes the events to send in order, in parts that are not empty. The goroutine that calls Stream.Next calls it
// before taking the next response. The revision is complete only if a part was marked as the last.
func (u *Unread) Read(ctx context.Context, send func(events []*mvccpb.Event, last bool) error) error {
	w, h := u.watcher, u.watcher.stream.hub
	var part []*mvccpb.Event
	bytes := 0
	err := h.o.History.Events(ctx, u.rev, u.rev, []mvcc.Span{w.span}, func(v *mvcc.Version) error {
		if w.drops(v) {
			return nil
		}
		if bytes >= h.o.BatchBytes {
			h.sent.Add(uint64(len(part)))
			if err := send(part, false); err != nil {
				return err
			}
			w.stream.renew()
			part, bytes = nil, 0
		}
		part, bytes = append(part, toProto(cloneVersion(v))), bytes+len(v.Key)+len(v.Value)+eventOverheadBytes
		return nil
	})
	limit, _ := h.limitOf(w.span, w.stream.holds(u.held)) // after the read, as C1 requires
	switch {
	case limit > u.rev:
		return ErrCompactedMidway
	case err != nil:
		return fmt.Errorf("watchsvc: failed to send revision %d: %w", u.rev, err)
	}
	h.sent.Add(uint64(len(part)))
	return send(part, true)
}
