package pdpb

import (
	"slices"

	"braid/internal/raftid"
)

// Indispensable returns the running voters of which each would take the quorum with it, if a failure is the cause. It
// returns none for a group that has no quorum, or whose voters all run.
func (r *Descriptor) Indispensable(runs func(raftid.StoreID) bool) (stores []raftid.StoreID) {
	if !slices.ContainsFunc(r.Peers, func(p Peer) bool { return p.Role != Learner && !runs(p.Store) }) || !r.QuorumOf(runs) {
		return nil
	}
	for _, p := range r.Peers {
		if !r.QuorumOf(func(id raftid.StoreID) bool { return id != p.Store && runs(id) }) {
			stores = append(stores, p.Store)
		}
	}
	return stores
}
