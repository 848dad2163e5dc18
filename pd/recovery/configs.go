package recovery

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
)

// Configs returns the Raft configurations for a store's inspection. status describes the store's groups.
func Configs(survivors []pdpb.Survivor, status func(raftid.GroupID) (raftstore.GroupStatus, bool)) (configs []pdpb.RaftConfig) {
	for _, s := range survivors {
		if st, ok := status(s.Region); ok && len(st.Voters) > 0 {
			configs = append(configs, pdpb.RaftConfig{Region: s.Region, Voters: st.Voters, Outgoing: st.Outgoing, Index: st.ConfIndex})
		}
	}
	return configs
}

// hasLeader reports whether a region has a leader that will last. One that commits a change can lose its quorum by it,
// and leads on for an election timeout. One that reports no configuration is trusted, because its followers' may be old.
func (r *Round) hasLeader(d *pdpb.Descriptor) bool {
	return slices.ContainsFunc(d.Peers, func(p pdpb.Peer) bool {
		id := replicaID{d.ID, p.Store}
		_, reported := r.configs[id]
		return r.survivors[id].Leading && (!reported || r.raftHasQuorum(d, r.survives))
	})
}

// raftHasQuorum reports whether some stores are a quorum in the newest configuration that a replica reports (U10). A
// replica with an older one does not prevent an election: it either learns of the change (G6), or lacks the entry and
// so votes for a candidate that has it.
func (r *Round) raftHasQuorum(d *pdpb.Descriptor, counts func(raftid.StoreID) bool) bool {
	var newest *pdpb.RaftConfig
	for _, p := range d.Peers {
		if c, ok := r.configs[replicaID{d.ID, p.Store}]; ok && (newest == nil || c.Index > newest.Index) {
			newest = &c
		}
	}
	return newest == nil || HasQuorum(*newest, d, counts)
}

// HasQuorum reports whether some stores form a quorum of c. A replica that d no longer lists does not count.
func HasQuorum(c pdpb.RaftConfig, d *pdpb.Descriptor, counts func(raftid.StoreID) bool) bool {
	majority := func(voters []uint64) bool {
		return raftid.IsQuorum(voters, func(id uint64) bool {
			store, ok := d.StoreOf(raftid.ReplicaID(id))
			return ok && counts(store)
		})
	}
	return majority(c.Voters) && (len(c.Outgoing) == 0 || majority(c.Outgoing))
}
