package placement

import "time"

// returnTicks is how long leaders stay apart after a single burst, which is as long as a region must keep its
// leader anyway. It doubles with each burst that follows soon.
const returnTicks = transferTicks

// colocation is whether region leaders belong with pd's leader. A write visits both, and takes fewer messages and
// syncs if one store is both.
type colocation struct {
	on         bool
	spread     bool    // the node came under pressure,
	spreadLoad float64 // and this is the highest leader load since
	calm       int     // consecutive ticks in which the node could take leaders
	// Leaders return after patience calm ticks, and last did so at returnedAt.
	patience   int
	returnedAt time.Duration
}

// assess decides, once a tick, whether the leaders belong together.
func (c *colocation) assess(s *scheduler) {
	self := s.storeByID[s.self]
	c.on = false
	if !s.policy.Colocate || self == nil || !self.staying {
		return
	}
	for _, st := range s.stores {
		if st.staying && len(st.regions) < len(s.regions) {
			return
		}
	}
	calm := self.fresh && !self.pressure.on && self.pressure.latest() < s.policy.BusyShare
	if self.pressure.on && !c.spread {
		c.beginSpread(s.now, s.policy.Rest)
	}
	if c.spread {
		// Spreading alone relieves the node. Leaders return only once the load has fallen too.
		load := recentLeaderLoad(s)
		c.spreadLoad = max(c.spreadLoad, load)
		calm = calm && load <= max(c.spreadLoad/2, s.policy.noiseLoad())
	}
	c.calm++
	if !calm {
		c.calm = 0
	}
	if c.spread && c.calm >= c.patience {
		c.spread, c.spreadLoad, c.returnedAt = false, 0, s.now
	}
	c.on = !c.spread
}

// recentLeaderLoad returns the leader load of all regions. It falls at once, where the average would remember a burst
// for many ticks.
func recentLeaderLoad(s *scheduler) (load float64) {
	for _, r := range s.regions {
		load += r.load.onLeader()
	}
	if s.latest < s.total {
		load *= s.latest / s.total
	}
	return load
}

// beginSpread also decides how long the leaders will stay apart, so that recurring bursts do not move them each time.
func (c *colocation) beginSpread(now, rest time.Duration) {
	c.spread = true
	if c.patience == 0 || now-c.returnedAt >= rest {
		c.patience = returnTicks
		return
	}
	c.patience = min(2*c.patience, retryTicks)
}
