package placement

import (
	"cmp"
	"slices"
)

// copysets divides the stores into sets, and each region belongs within one (K4). The division is derived from the
// placement, so a new scheduler finds the one that its predecessor worked toward.
type copysets struct {
	// replicas and members are what the sets were derived for. They are derived again only when these change.
	replicas int
	members  []setMember
	all      []*storeSet
	strays   []*regionState // the regions that span sets
}

type setMember struct {
	store *storeState
	zone  int
}

// storeSet has at least as many stores as a region has voters.
type storeSet struct{ stores []*storeState }

// needsSets is false for few stores, or few regions on each. A store then has few partners anyway, and balancing needs
// every freedom.
func needsSets(stores, regions, replicas int) bool {
	return replicas > 1 && stores > 2*replicas && regions*replicas >= fewRegions*stores
}

// inForce reports whether there is more than one set. Otherwise sets play no part in any decision.
func (c *copysets) inForce() bool { return len(c.all) > 1 }

// update counts the regions that stores share, and lists those that span sets. It reports whether the sets are new.
func (c *copysets) update(stores []*storeState, regions []*regionState, replicas int) (derived bool) {
	var members []setMember
	for i, st := range stores {
		st.index, st.strays = i, st.strays[:0]
		st.shared = append(st.shared[:0], make([]int32, len(stores))...)
		if st.staying && !st.lost {
			members = append(members, setMember{st, st.zone})
		}
	}
	for _, r := range regions {
		for i, st := range r.voters {
			st.addShared(r.voters[:i], nil, 1)
		}
	}
	if !needsSets(len(members), len(regions), replicas) {
		members = nil
	}
	derived = replicas != c.replicas || !slices.Equal(members, c.members)
	if derived {
		c.replicas, c.members = replicas, members
		for _, st := range stores {
			st.set = nil
		}
		c.derive()
	}
	c.strays = c.strays[:0]
	for _, r := range regions {
		if c.inForce() && r.spansSets() {
			c.strays = append(c.strays, r)
			for _, st := range r.voters {
				st.strays = append(st.strays, r)
			}
		}
	}
	return derived
}

func (r *regionState) spansSets() bool {
	return slices.ContainsFunc(r.voters, func(st *storeState) bool { return st.set != r.voters[0].set })
}

// derive forms as many sets as the zones allow, first around the stores that share most regions. The remaining
// stores join those sets.
func (c *copysets) derive() {
	c.all = nil
	for _, pair := range c.pairs() {
		if pair[0].set != nil || pair[1].set != nil {
			continue
		}
		set := c.grow(pair[0])
		if set == nil {
			break
		}
		for _, st := range set.stores {
			st.set = set
		}
		c.all = append(c.all, set)
	}
	if len(c.all) == 0 {
		return
	}
	for _, m := range c.members {
		if st := m.store; st.set == nil {
			st.set = slices.MinFunc(c.all, func(a, b *storeSet) int {
				return cmp.Or(cmp.Compare(b.affinity(st), a.affinity(st)), a.inZone(st)-b.inZone(st), len(a.stores)-len(b.stores))
			})
			st.set.stores = append(st.set.stores, st)
		}
	}
}

// pairs returns all pairs of members, first those that share most regions.
func (c *copysets) pairs() (pairs [][2]*storeState) {
	for i, a := range c.members {
		for _, b := range c.members[i+1:] {
			pairs = append(pairs, [2]*storeState{a.store, b.store})
		}
	}
	slices.SortStableFunc(pairs, func(a, b [2]*storeState) int { return int(b[0].shared[b[1].index] - a[0].shared[a[1].index]) })
	return pairs
}

// grow returns a set of a store and its closest partners that have no set yet. It returns nil if too few stores are
// left, or if their zones would be more crowded than those of a region may be.
func (c *copysets) grow(seed *storeState) *storeSet {
	set := &storeSet{stores: []*storeState{seed}}
	for len(set.stores) < c.replicas {
		var best *storeState
		leastCrowding := c.replicas
		for _, m := range c.members {
			st := m.store
			if slices.Contains(set.stores, st) {
				continue
			}
			leastCrowding = min(leastCrowding, set.inZone(st))
			if st.set == nil && (best == nil || cmp.Or(set.inZone(st)-set.inZone(best), cmp.Compare(set.affinity(best), set.affinity(st))) < 0) {
				best = st
			}
		}
		if best == nil || set.inZone(best) > leastCrowding {
			return nil
		}
		set.stores = append(set.stores, best)
	}
	return set
}

// affinity returns how many regions a store shares with a store of the set, on average.
func (set *storeSet) affinity(st *storeState) float64 {
	var sum int32
	for _, other := range set.stores {
		sum += st.shared[other.index]
	}
	return float64(sum) / float64(len(set.stores))
}

// inZone returns how many stores of the set are in a store's zone.
func (set *storeSet) inZone(st *storeState) (n int) {
	for _, other := range set.stores {
		n += boolToInt(other.zone != 0 && other.zone == st.zone)
	}
	return n
}

// addShared records that a store shares n more regions with the voters, except one.
func (st *storeState) addShared(voters []*storeState, except *storeState, n int32) {
	for _, v := range voters {
		if v != except {
			st.shared[v.index] += n
			v.shared[st.index] += n
		}
	}
}

// partners returns with how many stores a store shares a region.
func (st *storeState) partners() (n int) {
	for _, regions := range st.shared {
		n += boolToInt(regions > 0)
	}
	return n
}

// scatter is how badly a store fits a region's other voters.
type scatter struct {
	outside  int // voters in other sets
	partners int // voters with which it shares no region yet
}

func (a scatter) compare(b scatter) int { return cmp.Or(a.outside-b.outside, a.partners-b.partners) }

// scatterOf returns the scatter of a store among the voters, except one.
func (c *copysets) scatterOf(st *storeState, voters []*storeState, except *storeState) (x scatter) {
	if !c.inForce() {
		return x
	}
	for _, v := range voters {
		if v != except {
			x.outside += boolToInt(v.set != st.set)
			x.partners += boolToInt(st.shared[v.index] == 0)
		}
	}
	return x
}

// scatterChange returns what a move adds to the pairs of voters that span sets, and to the pairs of partners.
func (c *copysets) scatterChange(r *regionState, from, to *storeState) scatter {
	x := c.scatterOf(to, r.voters, from)
	x.outside -= c.scatterOf(from, r.voters, from).outside
	return x
}

// setMates appends the stores that are in a set with one of a region's voters, except one, and have no voter.
func (c *copysets) setMates(dst []*storeState, r *regionState, except *storeState) []*storeState {
	if !c.inForce() {
		return dst
	}
	for i, v := range r.voters {
		seen := slices.ContainsFunc(r.voters[:i], func(earlier *storeState) bool { return earlier != except && earlier.set == v.set })
		if v == except || v.set == nil || seen {
			continue
		}
		for _, st := range v.set.stores {
			if !slices.Contains(r.voters, st) {
				dst = append(dst, st)
			}
		}
	}
	return dst
}
