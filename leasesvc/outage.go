package leasesvc

import (
	"time"

	"braid/internal/backoff"
)

// A holder cannot renew while pd has no quorum, although the region of its lease may keep its leader: a keep-alive
// stream needs confirmed settings (F6), and a renewal a confirmed region (U7). So a node that has timers probes pd.
// The timers run only up to the last probe that pd responded to, and a late response extends them (L9).

// probe is the newest request to pd. There is one at a time.
type probe struct {
	open    bool
	sent    time.Duration
	reached time.Duration // when the last one that got a response was sent
	term    uint64        // pd's, at that response
	doubt   time.Duration // how long that response took, if it may have been an outage or slow links
}

// slowTimeouts is how many election timeouts a response may take if pd had no election. A probe waits for the read
// point in flight and then for its own, so it takes up to six round trips although nothing has failed. Such links
// delay every probe, so a late response was an outage after all if the next is this many times as quick.
const slowTimeouts = 3

// restartTimeouts is after how many election timeouts of an outage leases restart, as after an election in etcd.
const restartTimeouts = 5

// gracesMax is how many short outages extend a lease between two renewals. Otherwise no lease would expire while pd
// is only slow, and responds to every probe late.
const gracesMax = 5

// grace is the least time that a lease has after an outage, before the limit of its TTL. A short outage gives only
// its own length, so that occasional stalls do not keep long leases alive for ever.
func grace(outage, extend time.Duration) time.Duration {
	if outage >= restartTimeouts*extend {
		return seconds(secondsMax)
	}
	return outage
}

// clock is the time up to which timers have run.
func (c *Core) clock(now time.Duration) time.Duration {
	if c.o.Probes {
		return min(now, c.probe.reached)
	}
	return now
}

// inOutage says whether pd has left a probe without a response for more than an election timeout.
func (c *Core) inOutage(now time.Duration) bool { return c.probe.open && now-c.probe.sent > c.o.Extend }

// Probe says whether to send a request that pd responds to only with a quorum. That is when a timer is due, and
// otherwise once per election timeout. The caller repeats it until it succeeds, and then calls Probed.
func (c *Core) Probe(now time.Duration) bool {
	if !c.o.Probes || c.probe.open || len(c.next) == 0 || now < min(c.next[0].queue[0].due, c.probe.sent+c.o.Extend) {
		return false
	}
	c.probe.open, c.probe.sent = true, now
	return true
}

// Probed tells that pd has responded to the open probe, and its term.
func (c *Core) Probed(now time.Duration, term uint64) {
	outage := now - c.probe.sent
	doubt, confirmed := c.probe.doubt, c.inOutage(now)
	switch c.probe.doubt = 0; {
	case confirmed && term == c.probe.term && outage <= slowTimeouts*c.o.Extend:
		c.probe.doubt, confirmed = outage, false
	case slowTimeouts*outage < doubt:
		outage, confirmed = doubt, true
	}
	if confirmed {
		most, short := grace(outage, c.o.Extend), outage < restartTimeouts*c.o.Extend
		for _, h := range c.next {
			for _, l := range h.queue {
				// An expiry that has failed may still be executed, so its lease must not be renewed (L5).
				if l.failed > 0 || short && l.graces == gracesMax {
					continue
				}
				least := now + min(l.left(), most) + c.o.Extend
				if short && least > l.deadline {
					l.graces++
				}
				l.deadline, l.estimated = max(l.deadline, least), false
			}
		}
	}
	c.probe.open, c.probe.reached, c.probe.term = false, c.probe.sent, term
}

// left is what a new leader would take to be left of a lease.
func (l *lease) left() time.Duration {
	if l.recorded > 0 {
		return seconds(l.recorded)
	}
	return l.ttl
}

// probe sends a probe if one is due, and runs the timers as soon as it has a response.
func (s *Service) probe() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.core.Probe(s.now()) {
		return
	}
	s.goLocked(func() {
		term, err := s.cfg.Prober.Probe(s.ctx)
		for ; err != nil; term, err = s.cfg.Prober.Probe(s.ctx) {
			if backoff.Sleep(s.ctx, pauseMax) != nil {
				return
			}
		}
		s.mu.Lock()
		s.mu.core.Probed(s.now(), term)
		s.mu.Unlock()
		s.runTimers()
	})
}
