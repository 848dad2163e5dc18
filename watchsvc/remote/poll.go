package remote

import (
	"slices"
	"time"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/watchsvc"
)

const (
	// pollIdle is how long an idle poll may wait, and pollUrgent any other.
	pollIdle, pollUrgent = 10 * time.Second, 300 * time.Millisecond
	// eagerFor is about how long polls stay eager after something has waited for a segment. Kubernetes repeats its
	// progress requests every 100 ms while reads wait, so this spans the gaps of all but a quiet API server.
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

type poll struct {
	request  pollRequest
	segments []*segment         // parallel to request.regions
	filters  []*watchsvc.Filter // likewise; nil for all keys
	mode     pollMode
	least    mvcc.Revision // of the cursors
	// behind is set if a segment is behind a revision that this store knows of, or is not known to have a leader.
	behind   bool
	promptAt time.Duration // 0 unless a prompt is due
	deadline time.Duration
	slack    time.Duration // the part of the deadline after the wait for events
	cancel   func()

	done bool
	pollResponse
	err error
}

// eager reports whether something has lately waited for one of the segments to advance.
func (s *Service) eager(segments []*segment, now time.Duration) (eager bool) {
	for _, g := range segments {
		up := &g.upstream
		// While the flag stays set, the hub does not wake the service again.
		if now >= up.eagerUntil-eagerFor/2 && g.awaited.Swap(false) {
			up.eagerUntil = now + eagerFor
			s.cfg.Order.WantRevision(g.feed.Through()) // a lazy poll has not asked for it
		}
		eager = eager || now < up.eagerUntil
	}
	return eager && !s.cfg.Mutants.StayLazy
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

func isRevoked(f *watchsvc.Filter) bool { return f != nil && f.Revoked() }

// prompt tells the store of an eager poll that the order has advanced, so that it asks for a watermark if its regions
// are quiet (S4). Replacing the poll instead would discard the response of a busy store, which is on its way. It
// returns when it must be called again.
func (p *poll) prompt(store raftid.StoreID, current mvcc.Revision, now time.Duration, send Send) (next time.Duration) {
	if p.mode != eagerPoll || p.request.want > p.least || current <= p.least {
		return now + idleStep
	}
	if p.promptAt == 0 {
		p.promptAt = now + pollEvery
	}
	if now < p.promptAt {
		return p.promptAt
	}
	p.request.want, p.behind = current, true
	// A poll without regions returns at once. If it fails, the real one ends at its deadline.
	send(store, (&pollRequest{want: current}).append(nil), func([]byte, error) {})
	return now + idleStep
}

func (s *Service) startPoll(sub *subscription, current mvcc.Revision, eager bool, now time.Duration, send Send) {
	// The response fills up in request order. Rotating keeps a busy region from starving the rest.
	sub.sent++
	first := sub.sent % len(sub.segments)
	p := &poll{segments: slices.Concat(sub.segments[first:], sub.segments[:first]), least: mvcc.Latest}
	hasOptions := s.hasLevel(pdpb.LevelMembership)
	for _, g := range p.segments {
		d, after := s.regionOf(g.span.Start), g.feed.Through()
		if s.cfg.Mutants.DropCursor && g.upstream.poll == nil {
			after = max(after, current)
		}
		// Only a response shows that the region has a leader again, and streams that require one end soon.
		doubtful := g.leaderless.Load() || g.upstream.failed
		p.behind = p.behind || after < current || doubtful
		eager = eager || doubtful || g.upstream.poll == nil
		p.least = min(p.least, after)
		p.request.regions = append(p.request.regions, cursor{region: d.ID, epoch: d.Epoch, after: after})
		g.upstream.poll = p
	}
	p.request.wait, p.request.want = pollUrgent, current
	switch {
	case !p.behind && !sub.advanced:
		p.mode, p.request.wait = idlePoll, pollIdle
	case eager || sub.replaced || !hasOptions:
		p.mode = eagerPoll
	default:
		p.mode = lazyPoll
		if sub.fed {
			p.request.want = 0 // a store that has events gets watermarks with them, and need not ask PD
		}
	}
	p.slack = s.timeouts.of(sub.store, pollSlack)
	p.deadline = now + p.request.wait + p.slack
	p.filters = make([]*watchsvc.Filter, len(p.segments))
	sub.inflight, sub.replaced = p, false
	payload := p.request.append(nil)
	if hasOptions {
		var err error
		payload, err = s.addOptions(payload, p, sub.store, now)
		if err != nil {
			p.cancel, p.done, p.err = func() {}, true, err
			s.signal()
			return
		}
	}
	p.cancel = send(sub.store, payload, func(data []byte, err error) {
		var resp pollResponse
		if err == nil {
			resp, err = s.decodeResponse(data, p)
		}
		s.mu.Lock()
		p.done, p.pollResponse, p.err = true, resp, err
		s.mu.Unlock()
		s.signal()
	})
}

// Lazy reports whether a key's region is being polled lazily.
func (s *Service) Lazy(key []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.segments[s.find(key)]
	return slices.ContainsFunc(s.subscriptions, func(sub *subscription) bool {
		return sub.inflight != nil && sub.inflight.mode == lazyPoll && slices.Contains(sub.segments, g)
	})
}
