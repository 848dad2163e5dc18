package placement

import "slices"

const (
	// gatherTicks is the time between two rounds of gathering, in each of which a store receives one copy at most.
	// With regions of the default size, that is a small part of what a repair copies.
	gatherTicks = 10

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

// gatherReplicas slowly moves replicas to their regions' homes, as far as balance allows.
func (s *scheduler) gatherReplicas() {
	// The first round comes after the load averages and the share of pd's leader have settled.
	if !s.sets.inForce() || s.tick%gatherTicks != 0 || s.tick < 2*smoothingTicks || !s.settled() {
		return
	}
	g := &s.gathering
	if slices.ContainsFunc(s.stores, func(st *storeState) bool { return st.staying && !st.usable() }) {
		g.lastMove = s.tick
		return // the shares are about to change, or to change back
	}
	if g.homes != nil && s.tick-g.lastMove >= retryTicks/2 {
		s.continueGathering()
	}
	if g.homes == nil && !s.beginGathering() {
		return
	}
	for _, from := range slices.Backward(s.ranked(replicaBytes)) {
		if m := s.bestMoveHome(from, g.homes); m.region != nil {
			s.move(m.region, from, m.to, gatherReason)
		}
	}
	if s.gatherMoves > 0 {
		g.lastMove = s.tick
	}
}

// beginGathering begins if the cluster is scattered and most stores have a replica that can move. So what balance has
// kept scattered stays as it is, under a new leader of pd too.
func (s *scheduler) beginGathering() bool {
	if !s.sets.scattered() {
		return false
	}
	homes, able := s.chooseHomes(), 0
	for _, m := range s.sets.members {
		able += boolToInt(s.bestMoveHome(m.store, homes).region != nil)
	}
	if 2*able <= len(s.sets.members) {
		return false
	}
	s.gathering = gathering{homes: homes, lastMove: s.tick, strays: len(s.sets.strays)}
	return true
}

// continueGathering chooses new homes when balance blocks all moves to the old ones. It ends gathering unless the old
// homes brought progress.
func (s *scheduler) continueGathering() {
	strays := len(s.sets.strays)
	if strays >= s.gathering.strays || !s.sets.scattered() {
		s.gathering = gathering{}
		return
	}
	s.gathering = gathering{homes: s.chooseHomes(), lastMove: s.tick, strays: strays}
}

// bestMoveHome returns the best move from a store to a region's home, among stores that copy nothing else.
func (s *scheduler) bestMoveHome(from *storeState, homes map[*regionState]*storeSet) (best replicaMove) {
	for _, r := range sample(nil, from.strays, s.tick/gatherTicks, func(r *regionState) bool {
		return homes[r] != nil && homes[r] != from.set && s.balanceable(r) && r.healthy() && r.leader.sending == 0 && s.fits(from, r, -1)
	}) {
		for _, to := range homes[r].stores {
			m := replicaMove{region: r, to: to, gain: s.gain(&r.amounts, replicaDimensions, from, to)}
			if m.better(best) && to.receiving == 0 && s.takesForSet(r, from, to) && s.mayMove(r, from, to) {
				best = m
			}
		}
	}
	return best
}
