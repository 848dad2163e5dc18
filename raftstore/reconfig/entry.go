package reconfig

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
)

// ConfState returns the raft configuration that a descriptor stands for.
func ConfState(d *pdpb.Descriptor) *raftpb.ConfState {
	cs, joint := &raftpb.ConfState{}, d.Joint()
	for _, p := range d.Peers {
		id := uint64(p.Replica)
		switch p.Role {
		case pdpb.Voter:
			cs.Voters = append(cs.Voters, id)
			if joint {
				cs.VotersOutgoing = append(cs.VotersOutgoing, id)
			}
		case pdpb.Learner:
			cs.Learners = append(cs.Learners, id)
		case pdpb.Incoming:
			cs.Voters = append(cs.Voters, id)
		case pdpb.Demoting:
			cs.VotersOutgoing = append(cs.VotersOutgoing, id)
			cs.LearnersNext = append(cs.LearnersNext, id)
		}
	}
	return cs
}

// Addresses returns where a descriptor's replicas live.
func Addresses(d *pdpb.Descriptor) []raftstore.Address {
	list := make([]raftstore.Address, len(d.Peers))
	for i, p := range d.Peers {
		list[i] = raftstore.Address{Replica: p.Replica, Store: p.Store}
	}
	return list
}

// encode returns the entry for a change that turns old into next.
func encode(c pdpb.PeerChange, old, next *pdpb.Descriptor) raftstore.ConfChange {
	cc := raftstore.ConfChange{Joint: next.Joint(), Peers: Addresses(next), Data: next.Append(nil)}
	add := func(kind raftpb.ConfChangeType, d *pdpb.Descriptor, store raftid.StoreID) {
		if p, ok := d.PeerOn(store); ok {
			cc.Changes = append(cc.Changes, &raftpb.ConfChangeSingle{Type: kind.Enum(), NodeId: new(uint64(p.Replica))})
		}
	}
	switch c.Kind {
	case pdpb.AddLearner:
		add(raftpb.ConfChangeAddLearnerNode, next, c.Add)
	case pdpb.EnterJoint:
		add(raftpb.ConfChangeAddNode, old, c.Add)
		add(raftpb.ConfChangeAddLearnerNode, old, c.Remove)
	case pdpb.RemoveLearner:
		add(raftpb.ConfChangeRemoveNode, old, c.Remove)
	}
	return cc
}

// Decode returns the group's descriptor after a configuration change entry.
func Decode(e *raftpb.Entry) (pdpb.Descriptor, error) {
	cc, err := raftstore.DecodeConfChange(e)
	if err != nil {
		return pdpb.Descriptor{}, err
	}
	dec := pdpb.NewDec(cc.Data)
	d := dec.Descriptor()
	if err := dec.Done(); err != nil {
		return pdpb.Descriptor{}, fmt.Errorf("failed to decode the descriptor of a configuration change: %w", err)
	}
	return d, nil
}
