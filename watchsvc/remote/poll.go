package remote

import (
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/watchsvc"
)

const (
	// pollUrgent is how long a poll waits while revisions are given, and pollIdle how long otherwise. A response without
	// a change shows that the source is alive and current (W2), and whether it has a leader.
	pollIdle, pollUrgent = 10 * time.Second, 300 * time.Millisecond
	// awaitedFor is about how long a segment counts as awaited after an event has waited for it. It spans the gaps between
	// the events of all but a quiet watch, whose events may then take one more round trip.
	awaitedFor = 2 * time.Second
)

// poll is one request to a store, for the events of all segments that it feeds. sendPolls starts one for each store,
// may replace it while it is in flight, and finish takes its result.
type poll struct {
	request  pollRequest
	segments []*segment         // parallel to request.regions
	filters  []*watchsvc.Filter // likewise; nil for all keys
	// changesOnly is set unless a segment needs a response although its region has not changed.
	changesOnly bool
	// lazy is set if the changes that filters leave out need no response either (W12).
	lazy bool
	// prompt is set if the source has something to say already.
	prompt bool

	deadline time.Duration
	slack    time.Duration // the part of the deadline after the wait for events
	grace    time.Duration // after the deadline, while the store's responses arrive
	cancel   func()

	done bool
	pollResponse
	err error
}

// noticeAwaited finds out whether something waits for the segment to advance, or an event has lately done so. It looks at
// the flag only once half of that time is over, because the hub does not wake the service again while the flag stays set.
func (g *segment) noticeAwaited(now time.Duration) {
	up := &g.upstream
	if now >= up.awaitedUntil-awaitedFor/2 {
		awaited := g.awaited.Swap(false)
		if awaited {
			up.awaitedUntil = now + awaitedFor
		}
	}
	up.awaited = now < up.awaitedUntil || g.feed.Through() < g.needed.load()
}

// review updates a poll in flight with what the stream has shown since it was sent.
func (p *poll) review(current mvcc.Revision, now time.Duration) {
	if current > p.request.want {
		p.deadline = min(p.deadline, now+pollUrgent+p.slack) // the source shortens its wait too
	}
	if !p.prompt && !p.lazy {
		p.prompt = slices.ContainsFunc(p.segments, func(g *segment) bool { return g.upstream.resolution == afterEvents })
	}
}

// outdated reports whether a poll in flight should be replaced, given the segments of its store. A prompt one never is,
// or frequent changes could keep every response from arriving.
func (p *poll) outdated(segments []*segment) bool {
	if p.prompt {
		return false
	}
	if len(segments) == 0 || p.lazy && slices.ContainsFunc(p.filters, isRevoked) {
		return true
	}
	return slices.ContainsFunc(segments, func(g *segment) bool {
		up := &g.upstream
		return up.poll != p || p.changesOnly && up.resolution == bySource || p.lazy && up.awaited && up.resolution == afterEvents
	})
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

func (s *Service) startPoll(sub *subscription, current mvcc.Revision, now time.Duration, send Send) {
	p := newPoll(s, sub, current)
	p.slack, p.grace = s.timeouts.of(sub.store, pollSlack), s.timeouts.grace()
	p.deadline = now + p.request.wait + p.slack
	sub.inflight, sub.known = p, current
	s.polls.Add(1)
	p.send(s, sub.store, now, send)
}

// newPoll returns a poll that continues each of a subscription's segments from its cursor.
func newPoll(s *Service, sub *subscription, current mvcc.Revision) *poll {
	// The response fills up in request order. Rotating keeps a busy region from starving the rest.
	sub.sent++
	first := sub.sent % len(sub.segments)
	p := &poll{
		request:     pollRequest{wait: pollIdle, want: current},
		segments:    slices.Concat(sub.segments[first:], sub.segments[:first]),
		filters:     make([]*watchsvc.Filter, len(sub.segments)),
		changesOnly: true,
	}
	var behind, filtered, awaited bool
	for _, g := range p.segments {
		up, region, after := &g.upstream, s.regionOf(g.span.Start), g.feed.Through()
		firstPoll := up.poll == nil
		// A response shows whether the region has a leader, and streams that require one end soon.
		doubtful := g.leaderless.Load() || up.failed
		p.changesOnly = p.changesOnly && up.resolution != bySource && !doubtful && !firstPoll
		behind = behind || doubtful || after < current
		filtered = filtered || up.filter.valid()
		awaited = awaited || up.awaited
		p.request.regions = append(p.request.regions, cursor{region: region.ID, epoch: region.Epoch, after: after})
		up.poll = p
	}
	if behind || current > sub.known {
		// Only a short poll may be lazy, because a source of release 0.9 does not shorten a long one.
		p.request.wait, p.lazy = pollUrgent, p.changesOnly && filtered && !awaited
	}
	p.prompt = behind && !p.changesOnly
	return p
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

// LazyBelow reports whether a key's region stays below a revision only because its poll is lazy.
func (s *Service) LazyBelow(key []byte, rev mvcc.Revision) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.segments[s.find(key)]
	return g.upstream.resolution == afterEvents && g.feed.Through() < rev && slices.ContainsFunc(s.subscriptions, func(sub *subscription) bool {
		return sub.inflight != nil && sub.inflight.lazy && slices.Contains(sub.segments, g)
	})
}
