package placement

import "math"

// dimension is a quantity that stores should hold equal shares of.
type dimension int

const (
	replicaLoad dimension = iota
	replicaBytes
	leaderLoad
	leaderCount
	numDimensions
)

func (d dimension) String() string {
	return [...]string{"replica load", "bytes", "leader load", "leader count"}[d]
}

func (d dimension) isLoad() bool { return d == replicaLoad || d == leaderLoad }

// dimensions are those that one kind of operator shifts between stores.
type dimensions [2]dimension

var (
	replicaDimensions = dimensions{replicaLoad, replicaBytes}
	leaderDimensions  = dimensions{leaderLoad, leaderCount}
)

// amounts is what a region adds to a store, or their sum.
type amounts [numDimensions]float64

func (a *amounts) add(o *amounts, ds dimensions, factor float64) {
	for _, d := range ds {
		a[d] += factor * o[d]
	}
}

const (
	// Balancing starts when a store is startBand from its share, and stops when all are within stopBand (K2).
	startBand = 0.10
	stopBand  = 0.05
	// margin is how far a source must be above its target beyond what is moved, so that noise moves nothing back.
	margin = 0.04
	// refineBand, plus the margin, is the overload that is worth one more region.
	refineBand = 0.12
)

func (s *scheduler) amountsOf(r *regionState) amounts {
	return amounts{
		replicaLoad: r.scoredLoad.onReplica(len(r.voters)),
		// An empty region still costs memory and heartbeats.
		replicaBytes: float64(r.bytes) + s.policy.regionBytes()/256,
		leaderLoad:   r.scoredLoad.onLeader(),
		leaderCount:  1,
	}
}

// imbalance is the state of one dimension.
type imbalance struct {
	scale  float64 // the amount that is a deviation of 1
	ticks  int     // for which some store has been outside startBand
	active bool
}

// deviation returns how far a store is above its share.
func (s *scheduler) deviation(st *storeState, d dimension) float64 {
	return (st.held[d] - st.share[d]) / s.balance[d].scale
}

// gain returns by how much a shift of amounts lowers the score, which is the sum of all squared deviations. Since
// each operator must lower it, balancing ends, and one dimension cannot undo the work of another (K2).
func (s *scheduler) gain(a *amounts, ds dimensions, from, to *storeState) (gain float64) {
	for _, d := range ds {
		x := a[d] / s.balance[d].scale
		gain += x * (s.deviation(from, d) - s.deviation(to, d) - x - s.margin())
	}
	return gain
}

// margin doubles once the cluster is at rest. Otherwise noise would sooner or later carry a change that was just
// not worth making over the threshold.
func (s *scheduler) margin() float64 {
	if s.tick-s.busyTick > 2*refineTicks {
		return 2 * margin
	}
	return margin
}

// uneven reports whether two stores differ enough to shift something from one to the other.
func (s *scheduler) uneven(d dimension, from, to *storeState) bool {
	high, low := s.deviation(from, d), s.deviation(to, d)
	return high-low > stopBand && (high > stopBand || low < -stopBand)
}

// weight returns a store's share of a dimension, relative to a normal one.
func (s *scheduler) weight(st *storeState, d dimension) float64 {
	if !st.usable() {
		return 0
	}
	if st.standing.isLastChoice(s.now) && (d == leaderLoad || d == leaderCount) {
		return 0
	}
	if d == replicaBytes || d == replicaLoad && !s.skew.replicas {
		return 1
	}
	return st.clients.room
}

func (s *scheduler) usableStores() (stores []*storeState) {
	for _, st := range s.stores {
		if st.usable() {
			stores = append(stores, st)
		}
	}
	return stores
}

// assessBalance sets the stores' shares and decides which dimensions need balancing.
func (s *scheduler) assessBalance() {
	stores := s.usableStores()
	s.skew.assess(s, stores)
	floors := amounts{replicaLoad: s.policy.noiseLoad(), replicaBytes: s.policy.regionBytes(), leaderLoad: s.policy.noiseLoad(), leaderCount: 1}
	for d := range numDimensions {
		var sum, weights, worst float64
		for _, st := range stores {
			sum, weights = sum+st.held[d], weights+s.weight(st, d)
		}
		b, mean := &s.balance[d], sum/max(1, weights)
		if b.scale = max(mean, floors[d]); d == leaderLoad {
			b.scale = max(2*mean, floors[d]) // leading is the smaller part of a store's work
		}
		for _, st := range stores {
			st.share[d] = mean * s.weight(st, d)
			worst = max(worst, math.Abs(s.deviation(st, d)))
		}
		switch {
		case s.colocated, d.isLoad() && !s.pressed:
			b.ticks, b.active = 0, false
		case worst > startBand:
			b.ticks++
			b.active = b.active || b.ticks >= sustainTicks
		case s.settled():
			b.ticks, b.active = 0, b.active && worst > stopBand
		}
	}
}

// candidatesMax bounds the regions of one store that one search considers.
const candidatesMax = 24

// candidates appends some of a store's regions that pass a filter, busy ones first. Each tick sees others.
func (s *scheduler) candidates(dst []*regionState, st *storeState, ok func(*regionState) bool) []*regionState {
	return sample(sample(dst, st.busy, s.tick, ok), st.regions, s.tick, ok)
}

// sample appends up to candidatesMax regions of a list that pass a filter. Each turn sees others.
func sample(dst, list []*regionState, turn int, ok func(*regionState) bool) []*regionState {
	limit := len(dst) + candidatesMax
	for i := 0; i < min(len(list), 8*candidatesMax) && len(dst) < limit; i++ {
		if r := list[(turn*candidatesMax+i)%len(list)]; ok(r) {
			dst = append(dst, r)
		}
	}
	return dst
}
