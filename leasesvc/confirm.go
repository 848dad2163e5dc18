package leasesvc

import (
	"context"
	"time"

	"braid/pd/pdpb"
)

// A leader renews only while a quorum's confirmation of its term is recent (L6). On an overloaded node, a renewal
// that waits for one can take longer than its lease has left. So while confirmations are slow, the leader asks for
// them ahead of the renewals, and bridges a late one by promising less.

const (
	// A confirmation is slow if it takes more than Extend divided by slowConfirmDivisor.
	slowConfirmDivisor = 10
	// Confirmations count as slow for slowExtends times Extend after one was. An overloaded node has quick ones between
	// its bursts of work, which come several seconds apart.
	slowExtends = 10
	// Meanwhile, they are repeated for confirmAheadExtends times Extend after a renewal, which allows the next renewal
	// to arrive late. A lease that is renewed less often has time to wait.
	confirmAheadExtends = 5
	// Only a TTL of up to shortLeaseExtends times Extend is shortened. Longer leases can wait for a timely confirmation.
	shortLeaseExtends = 30
)

// Confirmed tells that a quorum said, in answer to a question that was put at a time, that the term
// leads. No later leader had read its records at that time, so each adds Extend to what it promises
// from then on.
func (c *Core) Confirmed(region pdpb.RegionID, term uint64, asked time.Duration) {
	if h := c.homes[region]; h != nil && h.term == term {
		h.until = max(h.until, asked+c.o.Extend)
	}
}

// ConfirmSoon says whether it is time to have the term confirmed, lest a renewal has to wait for it.
func (c *Core) ConfirmSoon(region pdpb.RegionID, now time.Duration) bool {
	h := c.homes[region]
	return h != nil && now >= h.until-c.o.Extend/2
}

// ConfirmEnded tells that a request for a confirmation has ended, with any result. It returns how long to wait before
// the next, if that should not wait for a renewal.
func (c *Core) ConfirmEnded(region pdpb.RegionID, asked, now time.Duration) (wait time.Duration, again bool) {
	h := c.homes[region]
	if h == nil {
		return 0, false
	}
	slowAfter := asked + c.o.Extend/slowConfirmDivisor
	if now > slowAfter {
		h.slowUntil = now + slowExtends*c.o.Extend
	}
	next := max(h.until-c.o.Extend/2, slowAfter) // a request that fails at once is not repeated at once
	return max(next-now, 0), h.confirmsAhead(now)
}

func (h *home) confirmsAhead(now time.Duration) bool { return now < min(h.slowUntil, h.expectedUntil) }

// promise returns the seconds that a renewal may report, or 0 if it must wait for a confirmation. Any successor keeps
// a lease until a whole TTL after h.until, so a later renewal can still promise what is left of that.
func (c *Core) promise(h *home, l *lease, now time.Duration) int64 {
	late, ahead := now-h.until, h.confirmsAhead(now)
	h.expectedUntil = now + confirmAheadExtends*c.o.Extend
	switch {
	case !c.exists(h, now):
		return 0
	case late < 0:
		return int64(l.ttl / time.Second)
	case late < c.o.Extend && ahead && l.ttl <= shortLeaseExtends*c.o.Extend:
		// clientv3 renews after a third of the TTL, and a promise below the rest would move its deadline back.
		if rest := (l.ttl - late - 1).Truncate(time.Second); 3*rest >= 2*l.ttl {
			return int64(rest / time.Second)
		}
	}
	return 0
}

// confirmDueLocked asks for the confirmations that are about to run out.
func (s *Service) confirmDueLocked(region pdpb.RegionID, now time.Duration) {
	if s.mu.core.ConfirmSoon(region, now) {
		s.confirmLocked(region)
	}
	if s.mu.core.ConfirmRegionSoon(region, now) {
		s.confirmRegionLocked(region)
	}
}

// confirmLocked has a region's term confirmed, unless that is under way. One round lets renewals pass for as long as
// an election takes, so that it costs two messages and not one for each.
func (s *Service) confirmLocked(region pdpb.RegionID) {
	if s.mu.confirming[region] != nil {
		return
	}
	started := s.goLocked(func() { s.confirm(region) })
	if started {
		s.mu.confirming[region] = make(chan struct{})
	}
}

func (s *Service) confirm(region pdpb.RegionID) {
	ctx, cancel := context.WithTimeout(s.ctx, s.callTimeout())
	defer cancel()
	asked := s.now()
	term, err := s.cfg.Cluster.Confirm(ctx, region)
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.mu.confirming[region])
	delete(s.mu.confirming, region)
	if err == nil && term != 0 {
		s.mu.core.Confirmed(region, term, asked)
		s.wakeLocked(region)
	}
	if wait, again := s.mu.core.ConfirmEnded(region, asked, s.now()); again {
		time.AfterFunc(wait, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.confirmDueLocked(region, s.now())
		})
	}
}
