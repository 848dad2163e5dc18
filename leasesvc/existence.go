package leasesvc

import (
	"time"

	"braid/pd/pdpb"
)

// Replicas that were declared lost may still be a quorum of their old region, which confirms their leader for ever.
// Renewals therefore also need pd's recent word that the region exists, and its successor waits that out (U7).

// RegionWindow is Options.RegionWindow for an election timeout. It spans an election in pd with room to spare.
func RegionWindow(election time.Duration) time.Duration { return 5 * election }

// RecoveryDelay is how long the first leader of a recovered region must wait. That leader adds Extend by itself.
func (o Options) RecoveryDelay() time.Duration { return max(0, o.RegionWindow-o.withDefaults().Extend) }

func (c *Core) exists(h *home, now time.Duration) bool {
	return c.o.RegionWindow == 0 || now < h.existsUntil
}

// RegionConfirmed tells that a region existed at some moment after pd was asked.
func (c *Core) RegionConfirmed(region pdpb.RegionID, asked time.Duration) {
	if h := c.homes[region]; h != nil {
		h.existsUntil = max(h.existsUntil, asked+c.o.RegionWindow)
	}
}

// ConfirmRegionSoon says whether it is time to ask pd again. That is early in the window, so that the rest of it
// bridges an election there.
func (c *Core) ConfirmRegionSoon(region pdpb.RegionID, now time.Duration) bool {
	h := c.homes[region]
	return h != nil && !c.exists(h, now+c.o.RegionWindow-c.o.Extend)
}

// confirmRegionLocked asks pd about a region, unless that is under way.
func (s *Service) confirmRegionLocked(region pdpb.RegionID) {
	if s.mu.confirmingRegion[region] != nil {
		return
	}
	started := s.goLocked(func() {
		asked := s.now()
		exists := s.cfg.Cluster.ConfirmRegion(s.ctx, region)
		s.mu.Lock()
		defer s.mu.Unlock()
		close(s.mu.confirmingRegion[region])
		delete(s.mu.confirmingRegion, region)
		if exists {
			s.mu.core.RegionConfirmed(region, asked)
			s.wakeLocked(region)
		}
	})
	if started {
		s.mu.confirmingRegion[region] = make(chan struct{})
	}
}
