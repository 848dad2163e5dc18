package remote

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"braid/mvcc"
	"braid/region/regionpb"
)

const (
	// pollsMax bounds the polls that wait on this store; more are refused. Each subscriber has one.
	pollsMax = 256
	// pollRevisions bounds the revisions of one region in a response.
	pollRevisions = 4096
)

// pendingPolls are other stores' polls that have not been answered.
type pendingPolls struct {
	count atomic.Int32 // of arrived and waiting

	mu      sync.Mutex
	arrived []*pendingPoll
	closed  bool

	waiting []*pendingPoll // owned by the caller of Step
}

type pendingPoll struct {
	*pollRequest
	previous []uint64 // the regions whose events need previous values
	ctx      context.Context
	deadline time.Duration
	reply    func([]byte, error)
}

// ServePoll handles rpcid.WatchPoll. It does not block: Step replies once a region has advanced or
// the request's wait is over.
func (s *Service) ServePoll(ctx context.Context, payload []byte, reply func([]byte, error)) {
	req, previous, err := decodePoll(payload)
	if err == nil {
		err = s.polls.add(&pendingPoll{pollRequest: req, previous: previous, ctx: ctx, reply: reply})
	}
	if err != nil {
		reply(nil, err)
		return
	}
	s.signal()
}

func (q *pendingPolls) add(p *pendingPoll) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return regionpb.ErrorOf(regionpb.Stopped)
	case q.count.Load() >= pollsMax:
		return regionpb.ErrorOf(regionpb.TooManyRequests)
	}
	q.count.Add(1)
	q.arrived = append(q.arrived, p)
	return nil
}

func (q *pendingPolls) take() []*pendingPoll {
	q.mu.Lock()
	defer q.mu.Unlock()
	arrived := q.arrived
	q.arrived = nil
	return arrived
}

// close fails all polls, present and future.
func (q *pendingPolls) close() {
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	for _, p := range append(q.waiting, q.take()...) {
		p.reply(nil, regionpb.ErrorOf(regionpb.Stopped))
	}
	q.waiting = nil
	q.count.Store(0)
}

// publish answers the polls that need not wait any longer.
func (s *Service) publish(now time.Duration) (next time.Duration) {
	q := &s.polls
	for _, p := range q.take() {
		p.deadline = now + p.wait
		q.waiting = append(q.waiting, p)
		s.cfg.Order.WantRevision(p.want)
	}
	next = now + idleStep
	kept := q.waiting[:0]
	for _, p := range q.waiting {
		if err := p.ctx.Err(); err != nil {
			p.reply(nil, err)
		} else if updates, changed := s.collect(p.regions); changed || now >= p.deadline {
			p.reply(s.encodeUpdates(updates, p.previous))
		} else {
			kept = append(kept, p)
			next = min(next, p.deadline)
		}
	}
	q.count.Add(int32(len(kept) - len(q.waiting)))
	clear(q.waiting[len(kept):])
	q.waiting = kept
	return next
}

// collect builds a response and reports whether it says anything new.
func (s *Service) collect(cursors []cursor) (updates []update, changed bool) {
	updates = make([]update, len(cursors))
	budget := s.cfg.PageBytes
	for i, c := range cursors {
		u := s.updateFor(c, budget)
		for j := range u.events {
			budget -= wireSize(&u.events[j])
		}
		updates[i], changed = u, changed || u.status != statusOK || u.through > u.after
	}
	return updates, changed
}

func (s *Service) updateFor(c cursor, budget int) update {
	u := update{region: c.region, after: c.after, through: c.after}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.replicas[c.region]
	if r == nil {
		u.status = statusAbsent
		return u
	}
	// The table hears of a split before the replica shows its new epoch.
	pos := r.Applied()
	if pos.Descriptor.Epoch > c.epoch || !r.span.Covers(pos.Descriptor.Span) {
		u.status = statusStale
		return u
	}
	u.hasLeader, u.floor = r.hasLeader(), pos.Floor
	if budget <= 0 {
		return u
	}
	through, inWindow := r.resolvedThrough(), false
	if segments := s.joinLocal(r); len(segments) == 1 {
		u.events, through, inWindow = segments[0].feed.Since(c.after, pollRevisions, budget)
	}
	if through > c.after {
		if u.through = through; !inWindow {
			u.status = statusGap
		}
	}
	return u
}

// wireSize estimates an event's encoded size.
func wireSize(v *mvcc.Version) int { return len(v.Key) + len(v.Value) + eventOverheadBytes }

const eventOverheadBytes = 32
