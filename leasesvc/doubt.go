package leasesvc

import "braid/pd/pdpb"

// SetInDoubt replaces the leases of a region that an earlier leader may still end. Their renewals and time-to-live
// queries wait (L5). It is independent of Lead and End.
func (c *Core) SetInDoubt(region pdpb.RegionID, ids []int64) {
	if len(ids) == 0 {
		delete(c.inDoubt, region)
		return
	}
	c.inDoubt[region] = make(map[int64]bool, len(ids))
	for _, id := range ids {
		c.inDoubt[region][id] = true
	}
}

// SetInDoubt is Core.SetInDoubt.
func (s *Service) SetInDoubt(region pdpb.RegionID, ids []int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.core.SetInDoubt(region, ids)
	s.wakeLocked(region)
}
