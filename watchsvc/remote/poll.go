package remote

import (
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/watchsvc"
)

const (
	// pollIdle is how long an idle poll may wait, and pollUrgent any other.
	pollIdle, pollUrgent = 10 * time.Second, 300 * time.Millisecond
	// eagerFor is about how long polls stay eager after an event has waited for a segment. It spans the gaps between
	// the events of all but a quiet watch, whose events then take one more round trip.
	eagerFor = 2 * time.Second
)

// pollMode is what a poll waits for (W12).
type pollMode int

const (
	// idlePoll waits long for a region to advance, and is replaced when the order does.
	idlePoll pollMode = iota
	// eagerPoll waits briefly for a region to advance.
	eagerPoll
	// lazyPoll waits briefly for an event.
	lazyPoll
)

// poll is one request to a store, for the events of all segments that it feeds. sendPolls starts one for each store,
// may replace it while it is in flight, and finish takes its result.
type poll struct {
	request  pollRequest
	segments []*segment         // parallel to request.regions
	filters  []*watchsvc.Filter // likewise; nil for all keys
	mode     pollMode
	least    mvcc.Revision // of the cursors
	// behind is set if a segment is behind a revision that this store knows of, or is not known to have a leader.
	behind bool
	// unproven is set if a segment has not been polled before, or its last poll has shown no leader.
	unproven bool

	deadline time.Duration
	slack    time.Duration // the part of the deadline after the wait for events
	grace    time.Duration // after the deadline, while the store's responses arrive
	cancel   func()

	done bool
	pollResponse
	err error
}

// eager reports whether something waits for one of the segments to advance, or an event has lately done so.
func (sub *subscription) eager(now time.Duration) bool {
	eager := false
	for _, g := range sub.segments {
		g.takeAwaited(now)
		if now < g.upstream.eagerUntil || g.feed.Through() < g.needed.load() {
			eager = true
		}
	}
	return eager
}

// takeAwaited prolongs a segment's eagerness if it has been awaited again. It looks only once half of that time is over,
// because the hub does not wake the service again while the flag stays set.
func (g *segment) takeAwaited(now time.Duration) {
	if now < g.upstream.eagerUntil-eagerFor/2 {
		return
	}
	awaited := g.awaited.Swap(false)
	if awaited {
		g.upstream.eagerUntil = now + eagerFor
	}
}

// outdated reports whether a poll in flight should be replaced, given the segments of its store. The replacement is
// eager. An eager poll that is behind is answered soon and is never replaced, or frequent changes could keep every
// response from arriving.
func (p *poll) outdated(segments []*segment, current mvcc.Revision, eager bool) bool {
	switch {
	case p.mode == eagerPoll && p.behind:
		return false
	case p.mode == idlePoll && p.request.want < current:
		return true
	case p.mode == lazyPoll && (eager || slices.ContainsFunc(p.filters, isRevoked)):
		return true
	}
	return len(segments) == 0 || slices.ContainsFunc(segments, func(g *segment) bool { return g.upstream.poll != p })
}

// timedOut reports whether to give up on a store's poll.
func (s *Service) timedOut(p *poll, store raftid.StoreID, now time.Duration) bool {
	return now >= p.deadline+p.grace || now >= p.deadline && !s.cfg.Network.Receiving(store)
}

// nextCheck returns when to ask timedOut again.
func (p *poll) nextCheck(now time.Duration) time.Duration {
	if now < p.deadline {
		return p.deadline
	}
	return now + pollRetry
}

func isRevoked(f *watchsvc.Filter) bool { return f != nil && f.Revoked() }

func (s *Service) startPoll(sub *subscription, current mvcc.Revision, eager bool, now time.Duration, send Send) {
	p := newPoll(s, sub, current)
	p.chooseMode(sub, eager)
	p.slack, p.grace = s.timeouts.of(sub.store, pollSlack), s.timeouts.grace()
	p.deadline = now + p.request.wait + p.slack
	sub.inflight, sub.replaced = p, false
	p.send(s, sub.store, now, send)
}

// newPoll returns a poll that continues each of a subscription's segments from its cursor.
func newPoll(s *Service, sub *subscription, current mvcc.Revision) *poll {
	// The response fills up in request order. Rotating keeps a busy region from starving the rest.
	sub.sent++
	first := sub.sent % len(sub.segments)
	p := &poll{
		request:  pollRequest{wait: pollUrgent, want: current},
		segments: slices.Concat(sub.segments[first:], sub.segments[:first]),
		filters:  make([]*watchsvc.Filter, len(sub.segments)),
		least:    mvcc.Latest,
	}
	for _, g := range p.segments {
		region, after := s.regionOf(g.span.Start), g.feed.Through()
		firstPoll := g.upstream.poll == nil
		// A response shows whether the region has a leader, and streams that require one end soon.
		doubtful := g.leaderless.Load() || g.upstream.failed
		p.behind = p.behind || doubtful || after < current
		p.unproven = p.unproven || doubtful || firstPoll
		p.least = min(p.least, after)
		p.request.regions = append(p.request.regions, cursor{region: region.ID, epoch: region.Epoch, after: after})
		g.upstream.poll = p
	}
	return p
}

// chooseMode decides what a new poll waits for.
func (p *poll) chooseMode(sub *subscription, eager bool) {
	switch {
	case !p.behind && !sub.advanced:
		p.mode, p.request.wait = idlePoll, pollIdle
	case eager || p.unproven || sub.replaced:
		p.mode = eagerPoll
	default:
		p.mode = lazyPoll
	}
}

// send sends the poll, whose end a later step then finds.
func (p *poll) send(s *Service, store raftid.StoreID, now time.Duration, send Send) {
	payload, err := s.encodePoll(p, store, now)
	if err != nil {
		p.cancel, p.done, p.err = func() {}, true, err
		s.signal()
		return
	}
	p.cancel = send(store, payload, func(data []byte, err error) { p.end(s, data, err) })
}

// end records the poll's result. Any goroutine may call it.
func (p *poll) end(s *Service, data []byte, err error) {
	var resp pollResponse
	if err == nil {
		resp, err = s.decodeResponse(data, p)
	}
	s.mu.Lock()
	p.done, p.pollResponse, p.err = true, resp, err
	s.mu.Unlock()
	s.signal()
}

// LazyBelow reports whether a key's region is being polled lazily, and has not reached a revision.
func (s *Service) LazyBelow(key []byte, rev mvcc.Revision) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.segments[s.find(key)]
	return g.feed.Through() < rev && slices.ContainsFunc(s.subscriptions, func(sub *subscription) bool {
		return sub.inflight != nil && sub.inflight.mode == lazyPoll && slices.Contains(sub.segments, g)
	})
}
