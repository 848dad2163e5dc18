package watchsvc

import (
	"context"
	"errors"
	"slices"
	"time"

	"braid/mvcc"
	"braid/watchsvc/internal/keyset"
)

// A read of remote history costs a round trip, so a stream's many watchers read theirs together. Clients create a
// watcher only when the previous one has been answered. Those that resume in quick succession therefore first wait
// for each other, for at most as long as etcd makes every one of them wait.

const (
	// togetherSpansMax is about the most spans that one read names.
	togetherSpansMax = 512
	// gatheredMin is how many watchers make a wait worthwhile.
	gatheredMin = 8
)

func (g *group) remote() bool { return slices.ContainsFunc(g.sources, (*source).remote) }

// gathering reports whether a watcher waits for others to resume. Called with Hub.mu held.
func (w *watcher) gathering() bool { return w.readsFrom > w.stream.hub.unparked }

// resumes tells a client that resumes all its watchers from one that needs each watcher's events before it creates
// the next, as clientv3's mutex does. The latter would wait in vain. Guarded by Hub.mu.
type resumes struct {
	last     time.Time // when a watcher last turned out to need remote history
	count    int       // of such watchers, since the last cancellation or vain wait
	vain     int       // waits in a row that gathered too few
	gathered int       // in the current wait
}

// add counts a watcher, and reports whether it should wait for others.
func (r *resumes) add(now time.Time) (wait bool) {
	r.count++
	wait = r.count>>r.vain > separateMax && now.Sub(r.last) < parkFor
	r.last = now
	if wait {
		r.gathered++
	}
	return wait
}

// canceled notes a cancellation by the client, which is rare while it resumes.
func (r *resumes) canceled() { r.count = 0 }

// endWait doubles the number of watchers that it takes to wait again, if this wait was in vain.
func (r *resumes) endWait() {
	if r.gathered < gatheredMin {
		r.count, r.vain = 0, r.vain+1
	} else {
		r.vain = 0
	}
	r.gathered = 0
}

// gather decides when watchers begin to read the remote history that they asked for. It reports whether some of them
// now wait. Called with Hub.mu held.
func (s *Stream) gather(members []*watcher) (waiting bool) {
	h, now := s.hub, s.hub.o.Now()
	for _, w := range members {
		if w.next != w.start || w.readsFrom != 0 {
			continue
		}
		w.readsFrom = h.unparked
		if s.resumes.add(now) {
			w.readsFrom++
			waiting = true
		}
	}
	if waiting {
		h.parkLocked(streamGroup{stream: s})
	}
	return waiting
}

// endGathering precedes the step of Hub.unparked that lets the waiting watchers read. Called with Hub.mu held.
func (s *Stream) endGathering() {
	s.resumes.endWait()
	for _, sh := range s.lagging {
		sh.first = nil // it may be one that was gathering
	}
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

// parties returns the first party and the other remote groups that a read of [from, end] advances. It returns nil if
// they are better off with separate reads.
func (s *Stream) parties(first party, from, end mvcc.Revision) []party {
	if int(s.behind.Load()) <= separateMax {
		return nil
	}
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	isAlone := func(w *watcher) bool { return w.alone }
	if !first.group.remote() || slices.ContainsFunc(first.members, isAlone) {
		return nil
	}
	var leaders []*watcher
	for g, sh := range s.lagging {
		w := sh.mostBehind()
		if g != first.group && w != nil && !w.alone && w.next <= end && g.frontier >= end && !s.isParked(g) && g.remote() {
			leaders = append(leaders, w)
		}
	}
	slices.SortFunc(leaders, byNext)
	parties, watchers, spans := []party{first}, len(first.members), 0
	for _, leader := range leaders {
		g := leader.group
		s.shares[g].first = nil // its watchers are about to advance
		s.endCompacted(g)
		// A group may be further behind than the first, for example if the watcher for which that was chosen has ended.
		next, members := s.members(g)
		if len(members) == 0 || next < from || slices.ContainsFunc(members, isAlone) {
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
		return p.group != first && s.park(p.group, hullOf(p.members), end)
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
