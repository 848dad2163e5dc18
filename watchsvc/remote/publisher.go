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
	// offloadBytes takes about 100 µs to encode and compress, which other polls should not wait for.
	offloadBytes = 64 << 10
)

// pendingPolls are other stores' polls that have not been answered.
type pendingPolls struct {
	count atomic.Int32 // of arrived and waiting, and of those whose responses are being built

	mu      sync.Mutex
	arrived []*pendingPoll
	closed  bool

	waiting []*pendingPoll // owned by the caller of Step
}

type pendingPoll struct {
	*pollRequest
	pollOptions
	ctx      context.Context
	deadline time.Duration
	reply    func([]byte, error)
	// updates is the response so far. While the poll waits, it has no events, and records how far filters have skipped.
	updates []update
}

// ServePoll handles rpcid.WatchPoll. It does not block: Service.Step replies once there is something to report, or
// the request's wait is over.
func (s *Server) ServePoll(ctx context.Context, payload []byte, reply func([]byte, error)) {
	req, options, err := decodePoll(payload, &s.filters)
	if err == nil {
		p := &pendingPoll{pollRequest: req, pollOptions: options, ctx: ctx, reply: reply, updates: make([]update, len(req.regions))}
		for i, c := range req.regions {
			p.updates[i] = update{region: c.region, after: c.after, through: c.after}
		}
		err = s.polls.add(p)
	}
	if err != nil {
		reply(nil, err)
		return
	}
	s.table.signal()
}

func (s *Server) hasPolls() bool { return s.polls.count.Load() > 0 }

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
func (s *Server) publish(now time.Duration) (next time.Duration) {
	q := &s.polls
	for _, p := range q.take() {
		p.deadline = now + p.wait
		q.waiting = append(q.waiting, p)
	}
	next = now + idleStep
	if len(q.waiting) == 0 {
		return next
	}
	current, kept := s.cfg.Order.Current(), q.waiting[:0]
	for _, p := range q.waiting {
		if current > p.want {
			p.deadline = min(p.deadline, now+pollUrgent)
		}
		if err := p.ctx.Err(); err != nil {
			p.reply(nil, err)
		} else if size, due := s.collect(p); due || now >= p.deadline {
			s.respond(p, size)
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

// respond sends a response whose events have a size.
func (s *Server) respond(p *pendingPoll, size int) {
	send := func() { p.reply(encodeResponse(p.updates, s.previousOf(p.updates, p.previous), &p.pollOptions)) }
	if size >= offloadBytes || size > 0 && len(p.previous) > 0 {
		s.polls.count.Add(1) // or retries would pile up responses behind a stalled read
		s.offload(func() {
			defer s.polls.count.Add(-1)
			send()
		})
	} else {
		send()
	}
}

// collect brings a poll's response up to date. It returns the size of its events, and whether it should be sent.
func (s *Server) collect(p *pendingPoll) (size int, due bool) {
	for i, c := range p.regions {
		u := &p.updates[i]
		s.table.extend(u, c.epoch, p.filters[i], s.cfg.PageBytes-size)
		for j := range u.events {
			size += wireSize(&u.events[j])
		}
		due = due || u.status != statusOK || len(u.events) > 0 || u.through > u.after && s.needsAdvance(p, u)
	}
	return size, due
}

// needsAdvance reports whether a poll must be told that a region has advanced without an event for it.
func (s *Server) needsAdvance(p *pendingPoll, u *update) bool {
	switch {
	case p.lazy:
		// After so many skipped events, more may be left unread, and nothing would wake the publisher for them.
		return u.skipped >= pollRevisions
	case !p.changesOnly || u.skipped > 0:
		return true
	}
	// A transaction that only reads a region gives it a revision without an event.
	last := s.cfg.Stream.LastChange(u.region)
	return u.after < last && last <= u.through
}

// wireSize estimates an event's encoded size.
func wireSize(v *mvcc.Version) int { return len(v.Key) + len(v.Value) + eventOverheadBytes }

const eventOverheadBytes = 32
