package reconfig

import (
	"fmt"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
)

// copyLagMax is how many entries a copy may be behind: several times what is in flight under load,
// and little enough that writes barely wait if the quorum comes to depend on it.
const copyLagMax = 256

// report turns the result of a poll into what the planner and check decide on.
func report(s State, leader raftid.ReplicaID, peers []raftstore.PeerProgress) pdpb.GroupReport {
	d := s.Descriptor
	r := pdpb.GroupReport{Group: d.ID, Epoch: d.Epoch, Frozen: s.Frozen}
	r.Leader, _ = d.StoreOf(leader)
	for _, p := range peers {
		if store, ok := d.StoreOf(p.Replica); ok {
			r.Peers = append(r.Peers, pdpb.PeerReport{
				Store: store, Lag: p.Lag, SnapshotBytes: p.SnapshotBytes,
				Installing: p.State == raftstore.StateInstalling || p.State == raftstore.StateUnflushed,
				Copy:       p.State == raftstore.StateFlushed && p.Applied >= s.SplitIndex && p.Replicating && p.Lag <= copyLagMax,
			})
		}
	}
	return r
}

// check says whether the replicas are fit for a change that turns old into next (K1, G2, G3).
func check(c pdpb.PeerChange, old, next *pdpb.Descriptor, r *pdpb.GroupReport) error {
	if c.Kind == pdpb.EnterJoint && c.Add != 0 && !r.Peer(c.Add).Copy {
		return fmt.Errorf("%w: store %s", ErrNotCopy, c.Add)
	}
	// When leaving a joint configuration both are its new half: the only way out is forward.
	for _, voters := range [][]raftid.StoreID{old.Voters(), next.Voters()} {
		copies := 0
		for _, store := range voters {
			if r.Peer(store).Copy {
				copies++
			}
		}
		if copies < raftid.Quorum(len(voters)) {
			return fmt.Errorf("%w: %d of %d voters", ErrNoQuorum, copies, len(voters))
		}
	}
	return nil
}

// successor returns the copy with the least lag among those that keep their vote; zero if there is none.
func successor(d *pdpb.Descriptor, r *pdpb.GroupReport) raftid.ReplicaID {
	var best pdpb.PeerReport
	for _, store := range d.Voters() {
		if p := r.Peer(store); p.Copy && (!best.Copy || p.Lag < best.Lag) {
			best = p
		}
	}
	p, _ := d.PeerOn(best.Store)
	return p.Replica
}
