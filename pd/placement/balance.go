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
		for _, from := range slices.Backward(stores) {
			for range copiesPerStore {
				if s.deviation(from, d) < min(0, means[from.zone]) || !s.moveBest(d, from, s.targets(d, from, stores, means)) {
					break
				}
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

// targets returns the emptiest stores of each zone that have budget left. Those above their zone's mean would only
// have to pass the replica on.
func (s *scheduler) targets(d dimension, from *storeState, ranked []*storeState, means []float64) (targets []*storeState) {
	perZone, taken := max(2, targetsMax/max(1, s.zones)), make([]int, s.zones+1)
	for _, st := range ranked {
		if st.receiving >= copiesPerStore || taken[st.zone] == perZone || s.tick < st.avoidUntil || st.fullness(0) >= diskAccepts ||
			s.deviation(st, d) > means[st.zone] || !s.uneven(d, from, st) {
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

// moveBest starts the move from a store that lowers the score most.
func (s *scheduler) moveBest(d dimension, from *storeState, targets []*storeState) bool {
	if len(targets) == 0 {
		return false
	}
	var best *regionState
	var bestTo *storeState
	var bestGain float64
	var buffer [2 * candidatesMax]*regionState
	for _, r := range s.candidates(buffer[:0], from, func(r *regionState) bool {
		return s.canCopy(r) && s.balanceable(r) && r.healthy() && r.amounts[d] > 0
	}) {
		for _, to := range targets {
			if gain := s.gain(&r.amounts, replicaDimensions, from, to); gain > bestGain && s.mayMove(r, from, to) {
				best, bestTo, bestGain = r, to, gain
			}
		}
	}
	if best != nil {
		s.move(best, from, bestTo, d.String())
	}
	return best != nil
}
