package placement

import "slices"

// chainMax bounds a chain of transfers, and searchMax the transfers that one tick considers per dimension.
const (
	chainMax  = 4
	searchMax = 50_000
)

func (s *scheduler) canTransfer(r *regionState) bool {
	return r.free() && s.now >= r.heldUntil && s.tick >= r.transferAfter &&
		r.leader.transfersAway < transfersPerStore && s.count[TransferLeader] < transfersMax
}

func (s *scheduler) canLead(st *storeState) bool {
	return st.standing.isNormal(s.now) && st.usable()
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
	if s.colocated {
		for _, r := range s.regions {
			// A store that has just taken over pd may be about to pass it on.
			if s.tick > sustainTicks && s.canLead(self) && r.leader != self && s.canTransfer(r) {
				s.transfer(r, self, "colocation with the PD leader")
			}
		}
		return
	}
	for _, d := range leaderDimensions {
		if s.balance[d].active && s.settled() {
			s.balanceLeaders(d)
		}
	}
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
	s.refine(d)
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
