package watchsvc

import (
	"context"
	"errors"
	"slices"

	"braid/mvcc"
	"braid/watchsvc/internal/keyset"
)

// A read of remote history costs a round trip, so a stream's many watchers read theirs together. Clients create a
// watcher only when the previous one has been answered. Those that resume in quick succession therefore first wait
// for each other, for at most as long as etcd makes every one of them wait.

// togetherSpansMax is about the most spans that one read names.
const togetherSpansMax = 512

func (g *group) remote() bool { return slices.ContainsFunc(g.sources, (*source).remote) }

// gathering reports whether a watcher waits for others to resume. Called with Hub.mu held.
func (w *watcher) gathering() bool { return w.readsFrom > w.stream.hub.unparked }

// gather decides when watchers begin to read the remote history that they asked for. It reports whether some of them
// now wait. Called with Hub.mu held.
func (s *Stream) gather(members []*watcher) (waiting bool) {
	h, now := s.hub, s.hub.o.Now()
	crowded := len(s.watchers) > separateMax && now.Sub(s.resumedAt) < parkFor
	for _, w := range members {
		if w.next != w.start || w.readsFrom != 0 {
			continue
		}
		s.resumedAt, w.readsFrom = now, h.unparked
		if crowded {
			w.readsFrom++
			waiting = true
		}
	}
	if waiting {
		h.parkLocked(streamGroup{stream: s})
	}
	return waiting
}

// party is the watchers of one group in a read that several groups make together.
type party struct {
	group   *group
	members []*watcher
}

// spans returns the keys to read. Many watchers read all keys between them, as they do in a read of their own.
func (p party) spans() []mvcc.Span {
	if len(p.members) > separateMax {
		return []mvcc.Span{hullOf(p.members)}
	}
	spans := make([]mvcc.Span, len(p.members))
	for i, w := range p.members {
		spans[i] = w.span
	}
	return spans
}

// parties returns the first party and the other remote groups that a read through end advances. It returns nil if
// they are better off with separate reads. Called with Hub.mu held.
func (s *Stream) parties(first party, end mvcc.Revision) []party {
	isAlone := func(w *watcher) bool { return w.alone }
	if int(s.behind.Load()) <= separateMax || slices.ContainsFunc(first.members, isAlone) {
		return nil
	}
	var leaders []*watcher
	for g, sh := range s.lagging {
		w := sh.mostBehind()
		if g != first.group && w != nil && w.next <= end && g.frontier >= end && !s.isParked(g) && g.remote() {
			leaders = append(leaders, w)
		}
	}
	slices.SortFunc(leaders, byNext)
	parties, watchers, spans := []party{first}, len(first.members), 0
	for _, leader := range leaders {
		g := leader.group
		s.shares[g].first = nil // its watchers are about to advance
		s.endCompacted(g)
		_, members := s.members(g)
		if len(members) == 0 || slices.ContainsFunc(members, isAlone) {
			continue
		}
		parties, watchers = append(parties, party{g, members}), watchers+len(members)
		spans += min(len(members), separateMax)
		if spans >= togetherSpansMax {
			break
		}
	}
	if len(parties) == 1 || watchers <= separateMax {
		return nil
	}
	return parties
}

// readTogether makes one step for several groups. If that fails, their watchers read separately until they have
// caught up. The failure then meets only those that it concerns.
func (s *Stream) readTogether(ctx context.Context, parties []party, from, end, frontier mvcc.Revision) error {
	h, first := s.hub, parties[0].group
	parties = slices.DeleteFunc(parties, func(p party) bool {
		return p.group != first && !h.o.History.Reachable(hullOf(p.members), end)
	})
	var members []*watcher
	var spans []mvcc.Span
	for _, p := range parties {
		members, spans = append(members, p.members...), append(spans, p.spans()...)
	}
	c := newCatchup(&h.o, members, from)
	if err := s.awaitRead(ctx, c); err != nil {
		return err
	}
	began := h.o.Now()
	err := s.readHistory(ctx, c, keyset.New(spans), end)
	h.mu.Lock()
	defer h.mu.Unlock()
	if errors.Is(err, errEnough) {
		end = c.whole
	} else if err != nil {
		for _, w := range members {
			w.alone = true
		}
		return ctx.Err()
	}
	c.adaptToHistory(end - from + 1)
	s.noteLook(began, first.frontier > frontier)
	for _, p := range parties {
		s.endCompacted(p.group) // the floor rises before the first removal
		c.members = p.members
		s.finish(c, p.group, end)
	}
	return nil
}
