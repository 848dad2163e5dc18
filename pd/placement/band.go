package placement

import (
	"math"

	"braid/raftstore/raftid"
)

// gatherBand is how far from its share a store may be taken for the sake of sets. It is narrower than startBand, so
// that noise does not make balancing undo such a move.
const gatherBand = 0.08

// band is the range of deviations within which sets come before balance (K4).
type band struct{ low, high float64 }

func (b band) excess(deviation float64) float64 {
	x := max(0, deviation-b.high, b.low-deviation)
	return x * x
}

// assessSets brings the sets and the stores' bands up to date.
func (s *scheduler) assessSets() {
	derived := s.sets.update(s.stores, s.regions, s.votersWanted(raftid.FirstRegion))
	if derived {
		s.gathering = gathering{}
	}
	for _, d := range replicaDimensions {
		means := s.zoneMeans(s.usableStores(), d)
		for _, st := range s.stores {
			b := band{-startBand, startBand}
			if s.zones == s.sets.replicas && st.zone != 0 { // each zone holds every region, however many stores it has
				b = band{min(b.low, means[st.zone]-stopBand), max(b.high, means[st.zone]+stopBand)}
			}
			st.bands[d] = b
		}
	}
}

// excessChange returns what a move adds to the squared deviations beyond the stores' bands.
func (s *scheduler) excessChange(r *regionState, from, to *storeState) (change float64) {
	for _, d := range replicaDimensions {
		x, high, low := r.amounts[d]/s.balance[d].scale, s.deviation(from, d), s.deviation(to, d)
		change += from.bands[d].excess(high-x) - from.bands[d].excess(high)
		change += to.bands[d].excess(low+x) - to.bands[d].excess(low)
	}
	return change
}

// urgency counts which of a move's stores are outside their bands. A full store should give directly to an empty one,
// or its own set would have to pass the replica on.
func (s *scheduler) urgency(d dimension, from, to *storeState) int {
	if !s.sets.inForce() {
		return 0
	}
	return boolToInt(s.deviation(from, d) > from.bands[d].high) + boolToInt(s.deviation(to, d) < to.bands[d].low)
}

// fits reports whether a store stays well within its bands if it gains (+1) or loses (-1) a replica. It may go to the
// edge of one band if it comes nearer to its shares overall. Otherwise a store with much load and few bytes could
// neither give nor take.
func (s *scheduler) fits(st *storeState, r *regionState, sign float64) bool {
	room := math.Inf(1) // to the nearest edge that it approaches
	var scoreChange float64
	for _, d := range replicaDimensions {
		x := sign * r.amounts[d] / s.balance[d].scale
		before := s.deviation(st, d)
		scoreChange += x * (2*before + x)
		switch {
		case x > 0:
			room = min(room, st.bands[d].high-(before+x))
		case x < 0:
			room = min(room, before+x-st.bands[d].low)
		}
	}
	return room >= startBand-gatherBand || room >= 0 && scoreChange < 0
}

// takesForSet reports whether a store can take a replica that balance alone would not give it. A leader's replica
// brings its leadership along.
func (s *scheduler) takesForSet(r *regionState, from, to *storeState) bool {
	return s.fits(to, r, 1) && (r.leader != from || !to.tooBusyFor(from))
}

// setsAllow reports whether a balancing move comes before the sets, or does them no harm. The latter lets a region
// that has begun to change sets arrive.
func (s *scheduler) setsAllow(m replicaMove) bool {
	if !s.sets.inForce() {
		return true
	}
	r := m.region
	if change := s.excessChange(r, m.from, m.to); change != 0 {
		return change < 0
	}
	movedLately := r.left != nil && s.now-r.leftAt < s.policy.Rest
	return m.scatter.outside <= 0 && movedLately && s.gathering.homes[r] == nil
}
