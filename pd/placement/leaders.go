package placement

import (
	"slices"
	"time"
)

const (
	// busyFloors is the multiple of Policy.LoadFloor at which leaders spread whatever the CPU use. One busy region
	// cannot use most processors of a large machine.
	busyFloors = 10
	// calmShare is the share of its processors below which pd's leader takes region leaders.
	calmShare = 0.3
	// returnShare applies instead when the load has halved since the leaders spread. It leaves a third more for the
	// leaders that return, up to the default Policy.BusyShare.
	returnShare = 0.45
	// returnTicks is how long leaders stay apart after a single burst, which is as long as a region must keep its
	// leader anyway. It doubles with each burst that follows soon.
	returnTicks = transferTicks
	// chainMax bounds a chain of transfers, and searchMax the transfers that one tick considers per dimension.
	chainMax  = 4
	searchMax = 50_000
)

// colocation is whether region leaders belong with pd's leader. A write visits both, and takes fewer messages and
// syncs if one store is both.
type colocation struct {
	on         bool
	spread     bool    // the node became busy,
	spreadLoad float64 // and this is the highest leader load since
	busy, calm int     // consecutive ticks
	// Leaders return after patience calm ticks, and last did so at returnedAt.
	patience   int
	returnedAt time.Duration
	returning  bool // the node has been calm since then
}

func (s *scheduler) assessColocation() {
	c, self := &s.colocation, s.storeByID[s.self]
	if c.on = false; !s.policy.Colocate || self == nil || !self.staying {
		return
	}
	var load float64
	for _, st := range s.stores {
		if st.staying && len(st.regions) < len(s.regions) {
			return
		}
		load += st.held[leaderLoad]
	}
	if (c.spread || c.returning) && s.latest < s.total {
		load *= s.latest / s.total // the average remembers a burst for many ticks
	}
	limit, calmBelow := busyFloors*s.policy.LoadFloor, calmShare
	c.busy++
	if self.cpu < s.policy.BusyShare && load < limit {
		c.busy = 0
	}
	if c.spread {
		// Spreading alone makes the node calm. Leaders return only once the load has fallen too.
		c.spreadLoad = max(c.spreadLoad, load)
		limit = min(limit, c.spreadLoad)
		calmBelow = returnShare
	} else if c.returning {
		calmBelow = s.policy.BusyShare // each leader that returns adds to the CPU use
	}
	c.calm++
	if c.busy > 0 || !self.fresh || self.cpu >= calmBelow || load > limit/2 {
		c.calm = 0
	}
	switch {
	case !c.spread && c.busy >= sustainTicks:
		c.beginSpread(s.now, s.policy.Rest)
	case c.spread && c.calm >= c.patience:
		c.spread, c.spreadLoad = false, 0
		c.returning, c.returnedAt = true, s.now
	case c.calm == 0:
		c.returning = false
	}
	c.on = !c.spread
}

// beginSpread also decides how long the leaders will stay apart, so that recurring bursts do not move them each time.
func (c *colocation) beginSpread(now, rest time.Duration) {
	c.spread, c.returning = true, false
	if c.patience == 0 || now-c.returnedAt >= rest {
		c.patience = returnTicks
		return
	}
	c.patience = min(2*c.patience, retryTicks)
}

func (s *scheduler) canTransfer(r *regionState) bool {
	return r.free() && s.now >= r.heldUntil && s.tick >= r.transferAfter &&
		r.leader.transfersAway < transfersPerStore && s.count[TransferLeader] < transfersMax
}

func (s *scheduler) canLead(st *storeState) bool {
	return st.standing.isNormal(s.now) && s.mayLead(st)
}

// canRelieve reports whether balancing may give one store's leadership to another.
func (s *scheduler) canRelieve(from, to *storeState) bool {
	return to != from && s.canLead(to) && !to.tooBusyFor(from)
}

func (s *scheduler) transfer(r *regionState, to *storeState, reason string) {
	s.start(r, Operator{Kind: TransferLeader, from: r.leader, to: to, Reason: reason})
}

func (s *scheduler) placeLeaders() {
	self := s.storeByID[s.self]
	if s.colocation.on {
		for _, r := range s.regions {
			if s.colocation.calm >= sustainTicks && self.standing.isNormal(s.now) && r.leader != self && s.canTransfer(r) {
				s.transfer(r, self, "colocation with the PD leader")
			}
		}
		return
	}
	if s.dedicated && self != nil {
		s.shedLeaders(self)
	}
	for _, d := range leaderDimensions {
		if s.balance[d].active && s.settled() {
			s.balanceLeaders(d)
		}
	}
}

func (s *scheduler) shedLeaders(from *storeState) {
	for _, r := range from.regions {
		if r.leader != from || !s.canTransfer(r) {
			continue
		}
		var best *storeState
		for _, to := range r.voters {
			if s.canLead(to) && (best == nil || s.relievesBetter(r, to, best)) {
				best = to
			}
		}
		if best != nil {
			s.transfer(r, best, "relief of the PD leader")
		}
	}
}

// relievesBetter ranks the stores that could take a region from pd's leader. A saturated one is the last resort,
// although it tends to have the fewest leaders.
func (s *scheduler) relievesBetter(r *regionState, a, b *storeState) bool {
	if a.saturation.recent() != b.saturation.recent() {
		return b.saturation.recent()
	}
	return s.gain(&r.amounts, leaderDimensions, r.leader, a) > s.gain(&r.amounts, leaderDimensions, r.leader, b)
}

// balanceLeaders transfers leadership away from stores above their share. When no single transfer helps, it tries
// chains: with few regions, the busiest store may share none with the idlest.
func (s *scheduler) balanceLeaders(d dimension) {
	stores := s.ranked(d)
	search := chainSearch{scheduler: s, dimension: d, budget: searchMax}
	for length := 1; length <= chainMax; length++ {
		for _, from := range slices.Backward(stores) {
			for s.deviation(from, d) > 0 && s.uneven(d, from, stores[0]) && search.find(from, length) {
				for _, h := range search.best {
					s.transfer(h.region, h.to, d.String())
				}
			}
		}
		if s.count[TransferLeader]+s.count[MoveReplica] > 0 {
			return
		}
	}
	s.balance[d].active = false
	if !limitedByClients(s.stores, d) {
		s.refine(d)
	}
}

type hop struct {
	region *regionState
	to     *storeState
}

// chainSearch finds transfers of which each begins on the store where the last one ended.
type chainSearch struct {
	*scheduler
	dimension  dimension
	budget     int
	origin     *storeState
	path, best []hop
	bestGain   float64
}

// find sets best to the chain of a given length that lowers the score most.
func (c *chainSearch) find(from *storeState, length int) bool {
	c.origin = from
	c.best, c.bestGain = c.best[:0], 0
	c.extend(from, length, 0)
	return len(c.best) > 0
}

func (c *chainSearch) extend(from *storeState, length int, gain float64) {
	if c.budget <= 0 || c.count[TransferLeader] >= transfersMax {
		return
	}
	var buffer [2 * candidatesMax]*regionState
	for _, r := range c.candidates(buffer[:0], from, func(r *regionState) bool {
		if r.repairTick == c.tick {
			return false // its leader was chosen to send a copy
		}
		return r.leader == from && c.canTransfer(r) && c.measured(r) && !slices.ContainsFunc(c.path, func(h hop) bool { return h.region == r })
	}) {
		for _, to := range r.voters {
			if !c.canRelieve(from, to) {
				continue
			}
			c.budget--
			c.path = append(c.path, hop{r, to})
			total := gain + c.gain(&r.amounts, leaderDimensions, from, to)
			if to == c.origin && length == 1 && c.partners.preferred {
				total += c.exchangeCredit()
			}
			switch {
			case length > 1:
				heldFrom, heldTo := from.held, to.held
				r.setLeader(to)
				c.extend(to, length-1, total)
				r.leader, from.held, to.held = from, heldFrom, heldTo
			case total > c.bestGain && (len(c.path) > 1 || c.uneven(c.dimension, from, to)):
				c.best, c.bestGain = append(c.best[:0], c.path...), total
			}
			c.path = c.path[:len(c.path)-1]
		}
	}
}

// exchangeCredit takes back the margin on leader counts from a chain that ends where it began, since no count changes.
// Within a set of stores, such an exchange is often all that evens the load. A hundredth of the margin stays, or
// rounding errors would exchange idle regions for ever.
func (c *chainSearch) exchangeCredit() float64 {
	return 0.99 * float64(len(c.path)) * c.margin() / c.balance[leaderCount].scale
}
