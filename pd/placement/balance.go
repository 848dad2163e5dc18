package placement

import (
	"cmp"
	"slices"
)

// targetsMax bounds the targets that are considered for one source.
const targetsMax = 12

// ranked returns the usable stores, the one furthest below its share first.
func (s *scheduler) ranked(d dimension) []*storeState {
	stores := s.usableStores()
	slices.SortStableFunc(stores, func(a, b *storeState) int { return cmp.Compare(s.deviation(a, d), s.deviation(b, d)) })
	return stores
}

// balanceReplicas moves replicas from stores above their share of load or bytes to stores below it.
func (s *scheduler) balanceReplicas() {
	if !s.canMove() || !s.settled() {
		return
	}
	for _, d := range replicaDimensions {
		if !s.balance[d].active {
			continue
		}
		stores := s.ranked(d)
		means := s.zoneMeans(stores, d)
		// The moves that suit the sets best come first to the targets' budgets.
		var offers []replicaMove
		for _, from := range slices.Backward(stores) {
			if m := s.bestMove(d, from, stores, means); m.region != nil {
				offers = append(offers, m)
			}
		}
		slices.SortStableFunc(offers, replicaMove.compareRank)
		for _, offer := range offers {
			for range copiesPerStore {
				m := s.bestMove(d, offer.from, stores, means)
				if m.region == nil || m.scatter.compare(offer.scatter) > 0 {
					break
				}
				s.move(m.region, m.from, m.to, d.String())
			}
		}
		if s.count[MoveReplica] == 0 {
			s.balance[d].active = false
			s.refine(d)
		}
	}
}

// zoneMeans returns the mean deviation in each zone. A small zone that must hold a replica of every region is
// above its share as a whole, and is balanced within itself.
func (s *scheduler) zoneMeans(stores []*storeState, d dimension) []float64 {
	means, counts := make([]float64, s.zones+1), make([]float64, s.zones+1)
	for _, st := range stores {
		if st.fullness(0) < diskAccepts {
			counts[st.zone]++
			means[st.zone] += (s.deviation(st, d) - means[st.zone]) / counts[st.zone]
		}
	}
	return means
}

// isTarget reports whether a store has budget and room for a replica of another.
func (s *scheduler) isTarget(d dimension, from, st *storeState) bool {
	return st.receiving < copiesPerStore && s.uneven(d, from, st) && s.tick >= st.avoidUntil && st.fullness(0) < diskAccepts
}

// targets returns the emptiest stores of each zone that have budget left. Those above their zone's mean would only
// have to pass the replica on.
func (s *scheduler) targets(d dimension, from *storeState, ranked []*storeState, means []float64) (targets []*storeState) {
	perZone, taken := max(2, targetsMax/max(1, s.zones)), make([]int, s.zones+1)
	for _, st := range ranked {
		if taken[st.zone] == perZone || s.deviation(st, d) > means[st.zone] || !s.isTarget(d, from, st) {
			continue
		}
		taken[st.zone]++
		if targets = append(targets, st); len(targets) == targetsMax {
			break
		}
	}
	return targets
}

// mayMove reports whether balancing may move a replica between two stores. A recent move is undone only for a store
// that is now far below its share.
func (s *scheduler) mayMove(r *regionState, from, to *storeState) bool {
	undoes := r.left == to && s.now-r.leftAt < s.policy.Rest && min(s.deviation(to, replicaLoad), s.deviation(to, replicaBytes)) > -startBand
	return r.crowding(to, from) <= r.crowding(from, from) && s.accepts(to, r, diskAccepts) && !undoes
}

// replicaMove is a move that the scheduler considers. The zero value is none.
type replicaMove struct {
	region   *regionState
	from, to *storeState
	urgency  int     // how many of the two stores it brings toward their bands
	scatter  scatter // that it adds
	gain     float64
}

func (m replicaMove) compareRank(o replicaMove) int {
	return cmp.Or(o.urgency-m.urgency, m.scatter.compare(o.scatter))
}

func (m replicaMove) better(o replicaMove) bool {
	return o.region == nil || cmp.Or(m.compareRank(o), cmp.Compare(o.gain, m.gain)) < 0
}

// bestMove returns the move from a store that suits the sets best, and of those the one that lowers the score most.
func (s *scheduler) bestMove(d dimension, from *storeState, ranked []*storeState, means []float64) (best replicaMove) {
	// With sets, a store below the mean also gives, so that an empty one is filled from few partners. It waits for
	// those that must give, which would otherwise fill it up again.
	below, fullest := s.deviation(from, d) < min(0, means[from.zone]), ranked[len(ranked)-1]
	if below && (!s.sets.inForce() || s.deviation(fullest, d) > fullest.bands[d].high) {
		return best
	}
	targets := s.targets(d, from, ranked, means)
	if len(targets) == 0 {
		return best
	}
	emptiest := len(targets)
	movable := func(r *regionState) bool {
		return s.canCopy(r) && s.balanceable(r) && r.healthy() && r.amounts[d] > 0 && (!below || s.fits(from, r, -1))
	}
	var allowed []replicaMove
	var buffer [3 * candidatesMax]*regionState
	for _, r := range s.candidates(sample(buffer[:0], from.strays, s.tick, movable), from, movable) {
		targets = s.sets.setMates(targets[:emptiest], r, from)
		for i, to := range targets {
			gain := s.gain(&r.amounts, replicaDimensions, from, to)
			if gain <= 0 || i >= emptiest && (!s.isTarget(d, from, to) || !s.takesForSet(r, from, to)) {
				continue
			}
			m := replicaMove{r, from, to, s.urgency(d, from, to), s.sets.scatterChange(r, from, to), gain}
			if s.mayMove(r, from, to) && s.setsAllow(m) {
				allowed = append(allowed, m)
			}
		}
	}
	return chooseMove(d, allowed)
}

// chooseMove lets the sets decide only among moves that relieve a load about equally. Otherwise an overloaded store
// would give its idle regions away first.
func chooseMove(d dimension, moves []replicaMove) (best replicaMove) {
	var gainMin float64
	if d == replicaLoad {
		for _, m := range moves {
			gainMin = max(gainMin, m.gain/2)
		}
	}
	for _, m := range moves {
		if m.gain >= gainMin && m.better(best) {
			best = m
		}
	}
	return best
}
