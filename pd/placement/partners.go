package placement

import (
	"slices"

	"braid/internal/raftid"
)

// partnerBand is how far above its share a store may get because it is a partner already. It is narrower than
// startBand, so that noise does not make balancing move the replica again.
const partnerBand = 0.08

// needsSets is false for few stores, or few regions on each. A store then has few partners anyway, and balancing needs
// every freedom.
func needsSets(stores, regions, replicas int) bool {
	return replicas > 1 && stores > 2*replicas && regions*replicas >= fewRegions*stores
}

// partnership counts the regions that each pair of stores shares, with running moves as done. It only decides between
// moves that other rules ask for (K4).
type partnership struct {
	preferred bool // the cluster is large enough for partners to matter
	members   int  // that can hold replicas
	replicas  int
}

// countPartners brings the partnership up to date.
func (sc *scorer) countPartners() {
	p := partnership{replicas: sc.votersWanted(raftid.FirstRegion)}
	for i, st := range sc.stores {
		st.index = i
		st.shared = append(st.shared[:0], make([]int32, len(sc.stores))...)
		p.members += boolToInt(st.staying && !st.lost)
	}
	for _, r := range sc.regions {
		for i, st := range r.voters {
			st.addShared(r.voters[:i], nil, 1)
		}
	}
	p.preferred = needsSets(p.members, len(sc.regions), p.replicas)
	sc.partners = p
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

// strangers returns how many of the voters, except one, share no region with a store yet.
func (p partnership) strangers(st *storeState, voters []*storeState, except *storeState) (n int) {
	if !p.preferred {
		return 0
	}
	for _, v := range voters {
		n += boolToInt(v != except && st.shared[v.index] == 0)
	}
	return n
}

// worthPartners reports whether two stores are so far from their shares that a move between them may add partners.
func (sc *scorer) worthPartners(d dimension, from, to *storeState) bool {
	return sc.deviation(from, d) > startBand || sc.deviation(to, d) < -startBand
}

// hasRoom reports whether a store stays within partnerBand if it takes a replica.
func (sc *scorer) hasRoom(st *storeState, r *regionState) bool {
	return !slices.ContainsFunc(replicaDimensions[:], func(d dimension) bool {
		return r.amounts[d] > 0 && sc.deviation(st, d)+r.amounts[d]/sc.balance[d].scale > partnerBand
	})
}
