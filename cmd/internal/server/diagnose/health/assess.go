package health

import (
	"fmt"
	"slices"

	"braid/cmd/internal/server/diagnose/health/healthpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

type replicaID struct {
	region pdpb.RegionID
	store  raftid.StoreID
}

// view is what a store knows about the cluster.
type view struct {
	self     raftid.StoreID
	regions  []pdpb.Descriptor
	up       map[raftid.StoreID]bool // by member
	troubled map[replicaID]*healthpb.Replica
}

// assess walks the directory only if something is wrong.
func (v *view) assess() *Report {
	r := &Report{Regions: len(v.regions), counts: map[Kind]int{}}
	fine := len(v.troubled) == 0
	for _, up := range v.up {
		fine = fine && up
	}
	for i := 0; i < len(v.regions) && !fine; i++ {
		if !v.assessRegion(r, &v.regions[i]) {
			r.Unavailable++
		}
	}
	return r
}

func (v *view) assessRegion(r *Report, d *pdpb.Descriptor) (writable bool) {
	of := func(p pdpb.Peer) *healthpb.Replica { return v.troubled[replicaID{d.ID, p.Store}] }
	up := func(store raftid.StoreID) bool { return v.up[store] }
	// One partitioned replica without a leader says nothing about its region.
	led := func(store raftid.StoreID) bool {
		return up(store) && !v.troubled[replicaID{d.ID, store}].GetLeaderless()
	}
	working := func(store raftid.StoreID) bool {
		return up(store) && !v.troubled[replicaID{d.ID, store}].GetUnopened()
	}
	// A replica without state votes, but cannot be elected.
	canLead := func(p pdpb.Peer) bool { return p.Role != pdpb.Learner && up(p.Store) && !of(p).GetUninitialized() }
	switch {
	case !d.QuorumOf(up):
		r.add(NoQuorum, d, 0, fmt.Sprintf("members %v are unreachable", votersWithout(d, up)))
	case len(votersWithout(d, up)) > 0 && !slices.ContainsFunc(d.Peers, canLead):
		r.add(NoQuorum, d, 0, fmt.Sprintf("members %v are unreachable, and the other voters have no data yet", votersWithout(d, up)))
	case !d.QuorumOf(led):
		r.add(NoLeader, d, 0, fmt.Sprintf("members %v know no leader or are unreachable", votersWithout(d, led)))
	case !d.QuorumOf(working):
		r.add(NoLeader, d, 0, fmt.Sprintf("members %v have seen no commit since the last election, or are unreachable", votersWithout(d, working)))
	default:
		writable = true
	}
	lost := true
	for _, p := range d.Peers {
		if p.Role == pdpb.Learner {
			continue
		}
		state := of(p)
		lost = lost && state.GetUninitialized() && state.GetLeaderless()
		switch {
		case state.GetStalled() && state.Leading:
			writable = false
			r.add(Stalled, d, p.Store, "the leader makes no progress")
		case p.Store != v.self:
		case state.GetStalled():
			r.add(Stalled, d, p.Store, "the replica is behind and makes no progress")
		case state.GetUninitialized():
			r.add(Rebuilding, d, p.Store, snapshotDetail(state))
		case state.GetLeaderless() && writable:
			// This node sends writes only to the leader that its own voter knows.
			writable = false
			r.add(NoLeader, d, p.Store, "the replica does not hear from a leader")
		case state.GetReceivingSnapshot() || state.GetBehind():
			r.add(CatchingUp, d, p.Store, snapshotDetail(state))
		}
	}
	if lost {
		r.Lost = append(r.Lost, *d)
	}
	if i := slices.IndexFunc(d.Peers, func(p pdpb.Peer) bool { return of(p).GetCorruption() != "" }); i >= 0 {
		r.add(Corrupt, d, 0, of(d.Peers[i]).Corruption)
	}
	return writable
}

func snapshotDetail(state *healthpb.Replica) string {
	switch {
	case state.ReceivingSnapshot:
		return "a snapshot is arriving"
	case state.Behind:
		return "the replica waits for its leader to send entries or a snapshot"
	}
	return "the replica waits for a snapshot"
}

func votersWithout(d *pdpb.Descriptor, ok func(raftid.StoreID) bool) (stores []raftid.StoreID) {
	for _, p := range d.Peers {
		if p.Role != pdpb.Learner && !ok(p.Store) {
			stores = append(stores, p.Store)
		}
	}
	return stores
}
