package placement

import (
	"cmp"
	"math"
	"slices"
)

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

func (s *statistics) amountsOf(r *regionState) amounts {
	return amounts{
		replicaLoad: r.scoredLoad.onReplica(len(r.voters)),
		// An empty region still costs memory and heartbeats.
		replicaBytes: float64(r.bytes) + s.policy.regionBytes()/256,
		leaderLoad:   r.scoredLoad.onLeader(),
		leaderCount:  1,
	}
}

// scorer measures how far the stores are from their shares, and so what a move or a transfer is worth.
type scorer struct {
	*statistics
	ops       *operators
	balance   [numDimensions]imbalance
	colocated bool // region leaders belong with this store
	skew      clientSkew
	partners  partnership
}

// imbalance is the state of one dimension.
type imbalance struct {
	scale  float64 // the amount that is a deviation of 1
	ticks  int     // for which some store has been outside startBand
	active bool
}

// deviation returns how far a store is above its share.
func (sc *scorer) deviation(st *storeState, d dimension) float64 {
	return (st.held[d] - st.share[d]) / sc.balance[d].scale
}

// gain returns by how much a shift of amounts lowers the score, which is the sum of all squared deviations. Since
// each operator must lower it, balancing ends, and one dimension cannot undo the work of another (K2).
func (sc *scorer) gain(a *amounts, ds dimensions, from, to *storeState) (gain float64) {
	for _, d := range ds {
		x := a[d] / sc.balance[d].scale
		gain += x * (sc.deviation(from, d) - sc.deviation(to, d) - x - sc.margin())
	}
	return gain
}

// margin doubles once the cluster is at rest. Otherwise noise would sooner or later carry a change that was just
// not worth making over the threshold.
func (sc *scorer) margin() float64 {
	if sc.tick-sc.ops.busyTick > 2*refineTicks {
		return 2 * margin
	}
	return margin
}

// uneven reports whether two stores differ enough to shift something from one to the other.
func (sc *scorer) uneven(d dimension, from, to *storeState) bool {
	high, low := sc.deviation(from, d), sc.deviation(to, d)
	return high-low > stopBand && (high > stopBand || low < -stopBand)
}

// weight returns a store's share of a dimension, relative to a normal one.
func (sc *scorer) weight(st *storeState, d dimension) float64 {
	if !st.usable() {
		return 0
	}
	if st.standing.isLastChoice(sc.now) && (d == leaderLoad || d == leaderCount) {
		return 0
	}
	if d == replicaBytes || d == replicaLoad && !sc.skew.replicas {
		return 1
	}
	return st.clients.room
}

func (s *statistics) usableStores() (stores []*storeState) {
	for _, st := range s.stores {
		if st.usable() {
			stores = append(stores, st)
		}
	}
	return stores
}

// assess sets the stores' shares and decides which dimensions need balancing.
func (sc *scorer) assess() {
	sc.colocated = sc.colocates()
	sc.countPartners()
	stores := sc.usableStores()
	sc.skew.assess(sc.statistics, stores)
	floors := amounts{replicaLoad: sc.policy.noiseLoad(), replicaBytes: sc.policy.regionBytes(), leaderLoad: sc.policy.noiseLoad(), leaderCount: 1}
	for d := range numDimensions {
		var sum, weights, worst float64
		for _, st := range stores {
			sum, weights = sum+st.held[d], weights+sc.weight(st, d)
		}
		b, mean := &sc.balance[d], sum/max(1, weights)
		if b.scale = max(mean, floors[d]); d == leaderLoad {
			b.scale = max(2*mean, floors[d]) // leading is the smaller part of a store's work
		}
		for _, st := range stores {
			st.share[d] = mean * sc.weight(st, d)
			worst = max(worst, math.Abs(sc.deviation(st, d)))
		}
		switch {
		case sc.colocated, d.isLoad() && !sc.pressed:
			b.ticks, b.active = 0, false
		case worst > startBand:
			b.ticks++
			b.active = b.active || b.ticks >= sustainTicks
		case sc.settled():
			b.ticks, b.active = 0, b.active && worst > stopBand
		}
	}
}

// candidatesMax bounds the regions of one store that one search considers.
const candidatesMax = 24

// candidates appends some of a store's regions that pass a filter, busy ones first. Each tick sees others.
func (s *statistics) candidates(dst []*regionState, st *storeState, ok func(*regionState) bool) []*regionState {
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

// ranked returns the usable stores, the one furthest below its share first.
func (sc *scorer) ranked(d dimension) []*storeState {
	stores := sc.usableStores()
	slices.SortStableFunc(stores, func(a, b *storeState) int { return cmp.Compare(sc.deviation(a, d), sc.deviation(b, d)) })
	return stores
}
