package placement

import (
	"cmp"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/standing"
)

// LocalView is what one store knows of the regions it hosts. It decides who leads when the scheduler cannot:
// at start, at shutdown, and while pd is unreachable.
type LocalView struct {
	Self     raftid.StoreID
	PDLeader raftid.StoreID // zero when unknown
	Cluster  *pdpb.Cluster  // nil until the member table exists
	Alive    func(raftid.StoreID) bool
	// IsLastChoice reports whether a store is a last choice, and Standing returns its whole standing. Both may be nil.
	IsLastChoice func(raftid.StoreID) bool
	Standing     func(raftid.StoreID) standing.Standing
	Regions      []LocalRegion // initialized replicas, in a stable order
}

// LocalRegion is a region with a local replica.
type LocalRegion struct {
	pdpb.Descriptor
	Leader raftid.StoreID // zero when unknown
}

// Transfer proposes that a group's leader, on From, transfer leadership.
type Transfer struct {
	Group  raftid.GroupID
	From   raftid.StoreID
	To     pdpb.Peer
	Reason string
	// Optional says that it is to happen only if To keeps up, and no quorum waits for a copy.
	Optional bool
}

// canLead reports whether a peer votes and is expected to go on voting.
func (v *LocalView) canLead(group raftid.GroupID, p pdpb.Peer) bool {
	if p.Role != pdpb.Voter && p.Role != pdpb.Incoming {
		return false
	}
	if v.Cluster == nil {
		return true
	}
	if move, ok := v.Cluster.MoveOf(group); ok && move.From == p.Store {
		return false
	}
	m, ok := v.Cluster.Member(p.Store)
	return ok && !m.Leaving && !m.Draining
}

func (v *LocalView) isLastChoice(store raftid.StoreID) bool {
	return v.IsLastChoice != nil && v.IsLastChoice(store)
}

func (v *LocalView) standingOf(store raftid.StoreID) standing.Standing {
	switch {
	case !v.Alive(store):
		return standing.Down
	case v.Standing != nil:
		return v.Standing(store)
	case v.isLastChoice(store):
		return standing.LastChoice
	}
	return standing.Normal
}

// heirs returns the live remote peers that can lead a group, best first. With colocate, groups on the same stores get
// the same order. Otherwise equals are spread.
func (v *LocalView) heirs(d *pdpb.Descriptor, colocate bool) []pdpb.Peer {
	peers := slices.DeleteFunc(slices.Clone(d.Peers), func(p pdpb.Peer) bool {
		return p.Store == v.Self || !v.canLead(d.ID, p) || !v.Alive(p.Store)
	})
	slices.SortFunc(peers, func(a, b pdpb.Peer) int { return cmp.Compare(a.Store, b.Store) })
	if !colocate && len(peers) > 0 {
		first := int(uint64(d.ID) % uint64(len(peers)))
		peers = slices.Concat(peers[first:], peers[:first])
	}
	return standing.Order(peers, func(p pdpb.Peer) standing.Standing { return v.standingOf(p.Store) })
}

// Successor returns the peer that should lead a group when this store stops; each round names another.
// With colocate, groups on the same stores get the same successor. Otherwise they are spread.
func (v *LocalView) Successor(d *pdpb.Descriptor, round int, colocate bool) (pdpb.Peer, bool) {
	peers := v.heirs(d, colocate)
	if len(peers) == 0 {
		return pdpb.Peer{}, false
	}
	return peers[round%len(peers)], true
}

// PreferredLeader returns the store that campaigns for a new region without waiting for an election
// timeout, or zero if none should.
func (v *LocalView) PreferredLeader(d *pdpb.Descriptor, colocate bool) raftid.StoreID {
	var stores []raftid.StoreID
	if p, ok := d.PeerOn(v.PDLeader); colocate && ok && v.canLead(d.ID, p) {
		stores = append(stores, p.Store)
	}
	for _, p := range d.Peers {
		if v.canLead(d.ID, p) {
			stores = append(stores, p.Store)
		}
	}
	// While a cluster starts, its stores do not agree on who is up or has caught up.
	stores = standing.Order(stores, func(store raftid.StoreID) standing.Standing {
		if v.isLastChoice(store) {
			return standing.LastChoice
		}
		return standing.Normal
	})
	if len(stores) == 0 {
		return 0
	}
	return stores[0]
}

// Stall moves leadership away from a store whose stream from pd has stalled: its regions cannot apply
// writes although their replicas are healthy (S5). The zero value is ready to use.
type Stall struct {
	since time.Duration
	moved map[pdpb.RegionID]bool
}

// Transfers returns the transfers for the stall that began at since. A region gets one per stall: if pd
// itself is down all stores stall, and leadership must not circulate.
func (s *Stall) Transfers(v *LocalView, since time.Duration) (transfers []Transfer) {
	if s.moved == nil || since != s.since {
		s.since, s.moved = since, map[pdpb.RegionID]bool{}
	}
	for i := range v.Regions {
		r := &v.Regions[i]
		if r.Leader != v.Self || s.moved[r.ID] {
			continue
		}
		if peers := v.heirs(&r.Descriptor, true); len(peers) > 0 {
			s.moved[r.ID] = true
			transfers = append(transfers, Transfer{Group: r.ID, From: v.Self, To: peers[0], Reason: "PD stream stalled"})
		}
	}
	return transfers
}
