package placement

import (
	"cmp"
	"slices"

	"braid/internal/raftid"
)

// targetsMax bounds the targets that are considered for one source.
const targetsMax = 12

// ranked returns the usable stores, the one furthest below its share first.
func (s *scheduler) ranked(d dimension) []*storeState {
	stores := s.usableStores()
	slices.SortStableFunc(stores, func(a, b *storeState) int { return cmp.Compare(s.deviation(a, d), s.deviation(b, d)) })
	return stores
}

// balancingWaitsFor says what comes before the balancing of replicas, or returns "". Until that is done the stores'
// shares are not final, so a replica that moved now might have to move again.
func (s *scheduler) balancingWaitsFor() string {
	if s.grownTick != 0 && s.tick-s.grownTick < joinTicks {
		return "further new members"
	}
	if slices.ContainsFunc(s.stores, func(st *storeState) bool { return st.spares && st.staying }) {
		return "a promoted learner's replicas"
	}
	want := s.votersWanted(raftid.FirstRegion)
	for _, r := range s.regions {
		kept := 0
		for _, st := range r.voters {
			kept += boolToInt(st.staying && !st.lost)
		}
		// A region that cannot get its replica holds up nothing. Balancing may be what makes room for it.
		if kept < want && r.leader != nil && slices.ContainsFunc(s.stores, func(st *storeState) bool { return s.accepts(st, r, diskCritical) }) {
			return "regions that need a new replica"
		}
	}
	return ""
}

// balanceReplicas moves replicas from stores above their share of load or bytes to stores below it.
func (s *scheduler) balanceReplicas() {
	if !s.settled() || s.balancingWaitsFor() != "" {
		return
	}
	for _, d := range replicaDimensions {
		if !s.balance[d].active {
			continue
		}
		stores := s.ranked(d)
		means := s.zoneMeans(stores, d)
		for _, offer := range s.offers(d, stores, means) {
			for given := 0.0; given < copiesPerStore; {
				m := s.bestMove(d, offer.from, stores, means)
				if m.region == nil || m.strangers > offer.strangers {
					break
				}
				s.move(m.region, m.from, m.to, d.String())
				given += m.region.copyWeight()
			}
		}
		if s.count[MoveReplica] == 0 {
			s.balance[d].active = false
			s.refine(d)
		}
	}
}

// offers returns each store's best move, the fullest store's first. Among stores that are about as full as that one,
// the moves that add the fewest partners come first to the targets' budgets.
func (s *scheduler) offers(d dimension, ranked []*storeState, means []float64) (offers []replicaMove) {
	equal := 0
	for _, from := range slices.Backward(ranked) {
		if m := s.bestMove(d, from, ranked, means); m.region != nil {
			offers = append(offers, m)
			equal += boolToInt(s.deviation(offers[0].from, d)-s.deviation(from, d) < margin)
		}
	}
	slices.SortStableFunc(offers[:equal], func(a, b replicaMove) int { return a.strangers - b.strangers })
	return offers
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
	return r.zoneRank(to, from) <= r.zoneRank(from, from) && s.accepts(to, r, diskAccepts) && !undoes
}

// overloads reports whether a move would leave its target above its share of load, and further above than the source
// is now. Even bytes are not worth that: they cost no throughput, and a filling disk has its own rule.
func (s *scheduler) overloads(a *amounts, from, to *storeState) bool {
	after := s.deviation(to, replicaLoad) + a[replicaLoad]/s.balance[replicaLoad].scale
	return a[replicaLoad] >= s.policy.coldLoad() && after > max(startBand, s.deviation(from, replicaLoad))
}

// replicaMove is a move that the scheduler considers. The zero value is none.
type replicaMove struct {
	region    *regionState
	from, to  *storeState
	strangers int // the region's voters that become partners of the target
	gain      float64
}

func (m replicaMove) better(o replicaMove) bool {
	return o.region == nil || cmp.Or(m.strangers-o.strangers, cmp.Compare(o.gain, m.gain)) < 0
}

// bestMove returns the move from a store that adds the fewest partners, and of those the one that lowers the score most.
func (s *scheduler) bestMove(d dimension, from *storeState, ranked []*storeState, means []float64) (best replicaMove) {
	if s.deviation(from, d) < min(0, means[from.zone]) {
		return best
	}
	targets := s.targets(d, from, ranked, means)
	if len(targets) == 0 {
		return best
	}
	movable := func(r *regionState) bool { return s.canCopy(r) && s.balanceable(r) && r.healthy() && r.amounts[d] > 0 }
	var allowed []replicaMove
	var buffer [2 * candidatesMax]*regionState
	for _, r := range s.candidates(buffer[:0], from, movable) {
		for _, to := range targets {
			gain := s.gain(&r.amounts, replicaDimensions, from, to)
			if gain <= 0 || !s.mayMove(r, from, to) || s.overloads(&r.amounts, from, to) {
				continue
			}
			m := replicaMove{r, from, to, s.partners.strangers(to, r.voters, from), gain}
			if m.strangers == 0 || s.worthPartners(d, from, to) {
				allowed = append(allowed, m)
			}
		}
	}
	return chooseMove(d, allowed)
}

// chooseMove lets partners decide only among moves that relieve a load about equally. Otherwise an overloaded store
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
