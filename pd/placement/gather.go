package placement

import "slices"

const (
	// gatherTicks is the time between two rounds of gathering, in each of which a store receives one copy at most.
	// With regions of the default size, that is a small part of what a repair copies.
	gatherTicks = 10
	// blockedTicks without a move are enough rounds for the load averages to change.
	blockedTicks = 3 * gatherTicks

	gatherReason = "fewer partners"
)

// gathering brings the regions of a scattered cluster onto sets (K4).
type gathering struct {
	// homes has a set for each region that spanned sets when gathering began. It is nil while there is no gathering.
	homes    map[*regionState]*storeSet
	lastMove int // a tick
	strays   int // the regions that spanned sets when the homes were chosen
}

// partnersMax is what the largest cluster without sets has. Adding or losing one store takes few stores of a gathered
// cluster beyond it.
func (c *copysets) partnersMax() int { return 2*c.replicas - 1 }

// scattered reports whether most stores have too many partners.
func (c *copysets) scattered() bool {
	over := 0
	for _, m := range c.members {
		over += boolToInt(m.store.partners() > c.partnersMax())
	}
	return 2*over > len(c.members)
}

// run slowly moves replicas to their regions' homes, as far as balance allows.
func (g *gathering) run(s *scheduler) {
	// The first round comes after the load averages and the share of pd's leader have settled.
	if !s.sets.inForce() || s.tick%gatherTicks != 0 || s.tick < 2*smoothingTicks || !s.settled() {
		return
	}
	if slices.ContainsFunc(s.stores, func(st *storeState) bool { return st.staying && !st.usable() }) {
		g.lastMove = s.tick
		return // the shares are about to change, or to change back
	}
	if g.homes != nil && s.tick-g.lastMove >= blockedTicks {
		g.renew(s)
	}
	if g.homes == nil {
		g.begin(s)
	}
	if g.homes == nil {
		return
	}
	for _, from := range slices.Backward(s.ranked(replicaBytes)) {
		if m := g.bestMove(s, from); m.region != nil {
			s.move(m.region, from, m.to, gatherReason)
		}
	}
	if s.gatherMoves > 0 {
		g.lastMove = s.tick
	}
}

func newGathering(s *scheduler) gathering {
	return gathering{homes: chooseHomes(s), lastMove: s.tick, strays: len(s.sets.strays)}
}

// begin starts gathering if the cluster is scattered and most stores have a replica that can move. So what balance has
// kept scattered stays as it is, under a new leader of pd too.
func (g *gathering) begin(s *scheduler) {
	if !s.sets.scattered() {
		return
	}
	trial, able := newGathering(s), 0
	for _, m := range s.sets.members {
		able += boolToInt(trial.bestMove(s, m.store).region != nil)
	}
	if 2*able > len(s.sets.members) {
		*g = trial
	}
}

// renew chooses new homes when balance blocks all moves to the old ones. It ends gathering unless the old homes brought
// progress.
func (g *gathering) renew(s *scheduler) {
	if len(s.sets.strays) < g.strays && s.sets.scattered() {
		*g = newGathering(s)
	} else {
		*g = gathering{}
	}
}

// bestMove returns the best move from a store to a region's home, among stores that copy nothing else.
func (g *gathering) bestMove(s *scheduler, from *storeState) (best replicaMove) {
	for _, r := range sample(nil, from.strays, s.tick/gatherTicks, func(r *regionState) bool {
		return g.homes[r] != nil && g.homes[r] != from.set && s.balanceable(r) && r.healthy() && r.leader.sending == 0 && s.fits(from, r, -1)
	}) {
		for _, to := range g.homes[r].stores {
			m := replicaMove{region: r, to: to, gain: s.gain(&r.amounts, replicaDimensions, from, to)}
			if m.better(best) && to.receiving == 0 && s.takesForSet(r, from, to) && s.mayMove(r, from, to) {
				best = m
			}
		}
	}
	return best
}
