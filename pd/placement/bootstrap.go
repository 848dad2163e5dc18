package placement

import (
	"slices"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

const (
	// SingleGroupFoundersMax bounds the members that found a single-group cluster; all are voters.
	SingleGroupFoundersMax = 7
	initialPDVotersMax     = 5
	// A region's log starts after this position, so that no real entry has index or term zero.
	startIndex, startTerm = 10, 1
)

// InitialPD returns pd's group in a new multi-group cluster: the largest odd number of founders, up to
// five. The rule cannot change: pd's log does not record its first configuration.
func InitialPD(founders []pdpb.Store) pdpb.Descriptor {
	n := min(len(founders), initialPDVotersMax)
	if n > 0 && n%2 == 0 {
		n--
	}
	return pdpb.Descriptor{ID: raftid.PDGroup, Epoch: 1, Incarnation: 1, Peers: initialPeers(founders, 0, n)}
}

// InitialRegions divides the key space at the ascending splitKeys and gives each region
// min(len(founders), replicas) voters, round robin (N1). The rule cannot change: restored data directories hold
// only the ranges that it assigns to them.
func InitialRegions(founders []pdpb.Store, splitKeys [][]byte, replicas int) []pdpb.Descriptor {
	regions := make([]pdpb.Descriptor, len(splitKeys)+1)
	for i := range regions {
		var span mvcc.Span
		if i > 0 {
			span.Start = splitKeys[i-1]
		}
		if i < len(splitKeys) {
			span.End = splitKeys[i]
		}
		regions[i] = pdpb.Descriptor{
			ID: raftid.FirstRegion + raftid.GroupID(i), Span: span, Epoch: 1, Incarnation: 1,
			Peers: initialPeers(founders, i, min(len(founders), replicas)), StartIndex: startIndex, StartTerm: startTerm,
		}
	}
	return regions
}

// InitialRegionsOnSets is InitialRegions with each region within one set of consecutive founders, if the cluster
// is large enough for sets (K4). The first sets are the larger ones, because pd's leader is likely to be there and
// takes less load.
func InitialRegionsOnSets(founders []pdpb.Store, splitKeys [][]byte, replicas int) []pdpb.Descriptor {
	regions := InitialRegions(founders, splitKeys, replicas)
	if !needsSets(len(founders), len(regions), replicas) {
		return regions
	}
	var sets [][]pdpb.Store
	rest := founders
	for left := len(founders) / replicas; left > 0; left-- {
		size := (len(rest) + left - 1) / left
		sets = append(sets, rest[:size])
		rest = rest[size:]
	}
	// Each round gives every store one first voter. The sets alternate, so that an incomplete round is even too.
	var round [][]pdpb.Peer
	for first := range sets[0] {
		for _, set := range sets {
			if first < len(set) {
				round = append(round, initialPeers(set, first, replicas))
			}
		}
	}
	for i := range regions {
		regions[i].Peers = slices.Clone(round[i%len(round)])
	}
	return regions
}

func initialPeers(founders []pdpb.Store, first, count int) []pdpb.Peer {
	peers := make([]pdpb.Peer, count)
	for i := range peers {
		peers[i] = pdpb.Peer{Replica: raftid.ReplicaID(i + 1), Store: founders[(first+i)%len(founders)].ID}
	}
	return peers
}
