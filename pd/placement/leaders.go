package placement

import "slices"

// chainMax bounds a chain of transfers, and searchMax the transfers that one tick considers per dimension.
const (
	chainMax  = 4
	searchMax = 50_000
)

// leaderRule gathers the regions' leaders on pd's leader if they are colocated. Otherwise it evens out the leaders' load
// and number.
type leaderRule struct {
	shared
	repairs *repairRule
	splits  *splitRule
}

func (rule *leaderRule) run() {
	self := rule.storeByID[rule.self]
	if rule.score.colocated {
		for _, r := range rule.regions {
			// A store that has just taken over pd may be about to pass it on.
			if rule.tick > sustainTicks && rule.canLead(self) && r.leader != self && rule.ops.canTransfer(r) {
				rule.ops.transfer(r, self, "colocation with the PD leader")
			}
		}
		return
	}
	for _, d := range leaderDimensions {
		if rule.score.balance[d].active && rule.settled() {
			rule.balanceLeaders(d)
		}
	}
}

// balanceLeaders transfers leadership away from stores above their share. When no single transfer helps, it tries
// chains: with few regions, the busiest store may share none with the idlest.
func (rule *leaderRule) balanceLeaders(d dimension) {
	stores := rule.score.ranked(d)
	search := chainSearch{leaderRule: rule, dimension: d, budget: searchMax}
	for length := 1; length <= chainMax; length++ {
		for _, from := range slices.Backward(stores) {
			for rule.score.deviation(from, d) > 0 && rule.score.uneven(d, from, stores[0]) && search.find(from, length) {
				for _, h := range search.best {
					rule.ops.transfer(h.region, h.to, d.String())
				}
			}
		}
		if rule.ops.count[TransferLeader]+rule.ops.count[MoveReplica] > 0 {
			return
		}
	}
	rule.score.balance[d].active = false
	rule.splits.refine(d, rule.halfHelps)
}

// halfHelps reports whether another voter could lead half of a region.
func (rule *leaderRule) halfHelps(d dimension, r *regionState, from *storeState) bool {
	var half amounts
	half[d] = r.amounts[d] / 2
	return r.leader == from && slices.ContainsFunc(r.voters, func(to *storeState) bool {
		return rule.canRelieve(from, to) && (d == leaderCount || rule.score.gain(&half, leaderDimensions, from, to) > 0)
	})
}

type hop struct {
	region *regionState
	to     *storeState
}

// chainSearch finds transfers of which each begins on the store where the last one ended.
type chainSearch struct {
	*leaderRule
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
	if c.budget <= 0 || c.ops.count[TransferLeader] >= transfersMax {
		return
	}
	var buffer [2 * candidatesMax]*regionState
	for _, r := range c.candidates(buffer[:0], from, func(r *regionState) bool {
		if c.repairs.waiting[r] {
			return false // its leader was chosen to send a copy
		}
		return r.leader == from && c.ops.canTransfer(r) && c.measured(r) && !slices.ContainsFunc(c.path, func(h hop) bool { return h.region == r })
	}) {
		for _, to := range r.voters {
			if !c.canRelieve(from, to) {
				continue
			}
			c.budget--
			c.path = append(c.path, hop{r, to})
			total := gain + c.score.gain(&r.amounts, leaderDimensions, from, to)
			if to == c.origin && length == 1 && c.score.partners.preferred {
				total += c.exchangeCredit()
			}
			switch {
			case length > 1:
				heldFrom, heldTo := from.held, to.held
				r.setLeader(to)
				c.extend(to, length-1, total)
				r.leader, from.held, to.held = from, heldFrom, heldTo
			case total > c.bestGain && (len(c.path) > 1 || c.score.uneven(c.dimension, from, to)):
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
	return 0.99 * float64(len(c.path)) * c.score.margin() / c.score.balance[leaderCount].scale
}
