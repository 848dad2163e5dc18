package placement

import (
	"cmp"
	"math"
	"slices"
)

// homeBand is how far above its share a set is filled with the regions that are nearest to it. The rest of gatherBand
// is room for the moves.
const homeBand = gatherBand / 4

// chooseHomes gives each region that spans sets the one with most of its voters that has room, or else the emptiest.
// Choosing for all at once keeps the sets even. Otherwise the last regions would find their sets full.
func chooseHomes(s *scheduler) map[*regionState]*storeSet {
	fills := newSetFills(s)
	for _, r := range s.regions {
		if len(r.voters) > 0 && !r.spansSets() {
			fills.add(r, r.voters[0].set)
		}
	}
	homes := make(map[*regionState]*storeSet, len(s.sets.strays))
	var rest []*regionState
	for _, r := range s.sets.strays {
		// A store that is below its band cannot give its replica away.
		i := slices.IndexFunc(r.voters, func(st *storeState) bool { return s.belowBand(st, r) })
		if i < 0 {
			rest = append(rest, r)
			continue
		}
		homes[r] = r.voters[i].set
		fills.add(r, homes[r])
	}
	slices.SortStableFunc(rest, func(a, b *regionState) int {
		return cmp.Or(b.mostInOneSet()-a.mostInOneSet(), cmp.Compare(b.bytes, a.bytes))
	})
	for _, r := range rest {
		var nearby []*storeSet
		for _, st := range r.voters {
			if st.set != nil && fills.hasRoom(r, st.set) {
				nearby = append(nearby, st.set)
			}
		}
		emptier := func(a, b *storeSet) int { return cmp.Compare(fills.cost(r, a), fills.cost(r, b)) }
		if len(nearby) == 0 {
			homes[r] = slices.MinFunc(s.sets.all, emptier)
		} else {
			homes[r] = slices.MinFunc(nearby, func(a, b *storeSet) int { return cmp.Or(r.inSet(b)-r.inSet(a), emptier(a, b)) })
		}
		fills.add(r, homes[r])
	}
	return homes
}

func (s *scheduler) belowBand(st *storeState, r *regionState) bool {
	return slices.ContainsFunc(replicaDimensions[:], func(d dimension) bool { return r.amounts[d] > 0 && s.deviation(st, d) < st.bands[d].low })
}

// inSet returns how many of a region's voters are in a set.
func (r *regionState) inSet(set *storeSet) (n int) {
	for _, st := range r.voters {
		n += boolToInt(st.set == set)
	}
	return n
}

func (r *regionState) mostInOneSet() (n int) {
	for _, st := range r.voters {
		n = max(n, r.inSet(st.set))
	}
	return n
}

// homeDimensions include the number of regions, because leadership cannot leave a set.
var homeDimensions = []dimension{replicaLoad, replicaBytes, leaderCount}

// setFills holds how far each set's stores would be above their targets, with only the regions added so far.
type setFills struct {
	scales     amounts
	deviations map[*storeSet]*amounts
}

// newSetFills takes a store that balancing has left far from its share as it is, since a full disk, a small zone or a
// hot key holds it there. The others divide the rest evenly.
func newSetFills(s *scheduler) setFills {
	f := setFills{deviations: map[*storeSet]*amounts{}}
	f.scales[leaderCount] = s.balance[leaderCount].scale * float64(s.sets.replicas) // one voter of each region leads
	for _, set := range s.sets.all {
		f.deviations[set] = &amounts{}
		for _, st := range set.stores {
			f.deviations[set][leaderCount] -= s.weight(st, leaderCount) / float64(len(set.stores))
		}
	}
	for _, d := range replicaDimensions {
		f.scales[d] = s.balance[d].scale
		far := func(st *storeState) bool { return math.Abs(s.deviation(st, d)) > startBand }
		var sum, near float64
		for _, m := range s.sets.members {
			if !far(m.store) {
				sum += s.deviation(m.store, d)
				near++
			}
		}
		for _, m := range s.sets.members {
			st := m.store
			target := st.held[d] / f.scales[d]
			if !far(st) {
				target = st.share[d]/f.scales[d] + sum/near
			}
			f.deviations[st.set][d] -= target / float64(len(st.set.stores))
		}
	}
	return f
}

// step returns what a region adds to a set's deviation.
func (f setFills) step(r *regionState, set *storeSet, d dimension) float64 {
	return r.amounts[d] / f.scales[d] * float64(len(r.voters)) / float64(len(set.stores))
}

func (f setFills) add(r *regionState, set *storeSet) {
	if set == nil {
		return // the region is on a store that drains
	}
	for _, d := range homeDimensions {
		f.deviations[set][d] += f.step(r, set, d)
	}
}

func (f setFills) hasRoom(r *regionState, set *storeSet) bool {
	limits := amounts{replicaLoad: homeBand, replicaBytes: homeBand, leaderCount: gatherBand}
	return !slices.ContainsFunc(homeDimensions, func(d dimension) bool {
		return r.amounts[d] > 0 && f.deviations[set][d]+f.step(r, set, d) > limits[d]
	})
}

// cost is lowest for the set in which a region adds least to the squared deviations.
func (f setFills) cost(r *regionState, set *storeSet) (cost float64) {
	for _, d := range homeDimensions {
		cost += r.amounts[d] / f.scales[d] * (f.deviations[set][d] + f.step(r, set, d)/2)
	}
	return cost
}
