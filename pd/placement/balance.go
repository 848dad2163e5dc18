package placement

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// targetsMax bounds the targets that are considered for one source.
const targetsMax = 12

// replicaRule moves replicas from stores above their share of load or bytes to stores below it.
type replicaRule struct {
	shared
	splits     *splitRule
	departures map[*regionState]departure // of each region's last move, by any rule
}

// departure says which store a region has left, and when.
type departure struct {
	from *storeState
	at   time.Duration
}

// track records the moves that have finished.
func (rule *replicaRule) track() {
	for _, o := range rule.ops.round.Finished {
		if o.Kind == MoveReplica && o.Result == ResultDone {
			rule.departures[o.region] = departure{o.from, rule.now}
		}
	}
	maps.DeleteFunc(rule.departures, func(r *regionState, _ departure) bool { return !rule.listed(r) })
}

func (rule *replicaRule) run() {
	if !rule.settled() || rule.balancingWaitsFor() != "" {
		return
	}
	for _, d := range replicaDimensions {
		if !rule.score.balance[d].active {
			continue
		}
		stores := rule.score.ranked(d)
		means := rule.zoneMeans(stores, d)
		for _, offer := range rule.offers(d, stores, means) {
			for given := 0.0; given < copiesPerStore; {
				m := rule.bestMove(d, offer.from, stores, means)
				if m.region == nil || m.strangers > offer.strangers {
					break
				}
				rule.ops.move(m.region, m.from, m.to, d.String())
				given += m.region.copyWeight()
			}
		}
		if rule.ops.count[MoveReplica] == 0 {
			rule.score.balance[d].active = false
			rule.splits.refine(d, rule.halfHelps)
		}
	}
}

// offers returns each store's best move, the fullest store's first. Among stores that are about as full as that one,
// the moves that add the fewest partners come first to the targets' budgets.
func (rule *replicaRule) offers(d dimension, ranked []*storeState, means []float64) (offers []replicaMove) {
	equal := 0
	for _, from := range slices.Backward(ranked) {
		if m := rule.bestMove(d, from, ranked, means); m.region != nil {
			offers = append(offers, m)
			equal += boolToInt(rule.score.deviation(offers[0].from, d)-rule.score.deviation(from, d) < margin)
		}
	}
	slices.SortStableFunc(offers[:equal], func(a, b replicaMove) int { return a.strangers - b.strangers })
	return offers
}

// zoneMeans returns the mean deviation in each zone. A small zone that must hold a replica of every region is
// above its share as a whole, and is balanced within itself.
func (rule *replicaRule) zoneMeans(stores []*storeState, d dimension) []float64 {
	means, counts := make([]float64, rule.zones+1), make([]float64, rule.zones+1)
	for _, st := range stores {
		if st.fullness(0) < diskAccepts {
			counts[st.zone]++
			means[st.zone] += (rule.score.deviation(st, d) - means[st.zone]) / counts[st.zone]
		}
	}
	return means
}

// isTarget reports whether a store has budget and room for a replica of another.
func (rule *replicaRule) isTarget(d dimension, from, st *storeState) bool {
	return st.receiving < copiesPerStore && rule.score.uneven(d, from, st) && rule.tick >= st.avoidUntil && st.fullness(0) < diskAccepts
}

// targets returns the emptiest stores of each zone that have budget left. Those above their zone's mean would only
// have to pass the replica on.
func (rule *replicaRule) targets(d dimension, from *storeState, ranked []*storeState, means []float64) (targets []*storeState) {
	perZone, taken := max(2, targetsMax/max(1, rule.zones)), make([]int, rule.zones+1)
	for _, st := range ranked {
		if taken[st.zone] == perZone || rule.score.deviation(st, d) > means[st.zone] || !rule.isTarget(d, from, st) {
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
func (rule *replicaRule) mayMove(r *regionState, from, to *storeState) bool {
	last := rule.departures[r]
	recent := last.from == to && rule.now-last.at < rule.policy.Rest
	undoes := recent && min(rule.score.deviation(to, replicaLoad), rule.score.deviation(to, replicaBytes)) > -startBand
	return r.zoneRank(to, from) <= r.zoneRank(from, from) && rule.accepts(to, r, diskAccepts) && !undoes
}

// overloads reports whether a move would leave its target above its share of load, and further above than the source
// is now. Even bytes are not worth that: they cost no throughput, and a filling disk has its own rule.
func (rule *replicaRule) overloads(a *amounts, from, to *storeState) bool {
	after := rule.score.deviation(to, replicaLoad) + a[replicaLoad]/rule.score.balance[replicaLoad].scale
	return a[replicaLoad] >= rule.policy.coldLoad() && after > max(startBand, rule.score.deviation(from, replicaLoad))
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
func (rule *replicaRule) bestMove(d dimension, from *storeState, ranked []*storeState, means []float64) (best replicaMove) {
	if rule.score.deviation(from, d) < min(0, means[from.zone]) {
		return best
	}
	targets := rule.targets(d, from, ranked, means)
	if len(targets) == 0 {
		return best
	}
	movable := func(r *regionState) bool {
		return rule.canCopy(r) && rule.balanceable(r) && r.healthy() && r.amounts[d] > 0
	}
	var allowed []replicaMove
	var buffer [2 * candidatesMax]*regionState
	for _, r := range rule.candidates(buffer[:0], from, movable) {
		for _, to := range targets {
			gain := rule.score.gain(&r.amounts, replicaDimensions, from, to)
			if gain <= 0 || !rule.mayMove(r, from, to) || rule.overloads(&r.amounts, from, to) {
				continue
			}
			m := replicaMove{r, from, to, rule.score.partners.strangers(to, r.voters, from), gain}
			if m.strangers == 0 || rule.score.worthPartners(d, from, to) {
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

// halfHelps reports whether another store could take half of a region.
func (rule *replicaRule) halfHelps(d dimension, r *regionState, from *storeState) bool {
	half := amounts{replicaLoad: r.amounts[replicaLoad] / 2, replicaBytes: r.amounts[replicaBytes] / 2}
	return slices.ContainsFunc(rule.stores, func(to *storeState) bool {
		if !rule.mayMove(r, from, to) || rule.overloads(&half, from, to) {
			return false
		}
		allowed := rule.score.partners.strangers(to, r.voters, from) == 0 || rule.score.worthPartners(d, from, to)
		return allowed && rule.score.gain(&half, replicaDimensions, from, to) > 0
	})
}
