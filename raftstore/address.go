package raftstore

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
)

// Address says on which store a replica lives. Replica ids are never reused, so an address never
// becomes wrong, and a group may learn it from any source (G1).
type Address struct {
	Replica raftid.ReplicaID
	Store   raftid.StoreID
}

// addressesMax is how many addresses a group keeps before it forgets those of former replicas.
const addressesMax = 64

// AddMessage adds a message that came from a store.
func (in *Input) AddMessage(from raftid.StoreID, m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgTransferLeader, raftpb.MsgReadIndex, raftpb.MsgProp:
		// Followers forward these, and From names the transferee or the origin, not the sender.
	default:
		in.noteSender(raftid.ReplicaID(m.GetFrom()), from)
	}
	in.Messages = append(in.Messages, m)
}

// AddControl adds a control that came from a store.
func (in *Input) AddControl(from raftid.StoreID, c Control) {
	in.noteSender(c.From, from)
	in.Controls = append(in.Controls, c)
}

func (in *Input) noteSender(id raftid.ReplicaID, store raftid.StoreID) {
	if a := (Address{id, store}); len(in.Senders) < addressesMax && !slices.Contains(in.Senders, a) {
		in.Senders = append(in.Senders, a)
	}
}

// StoreOf returns the store of a replica; owner only.
func (g *Group) StoreOf(id raftid.ReplicaID) (raftid.StoreID, bool) {
	for _, a := range g.addresses {
		if a.Replica == id {
			return a.Store, true
		}
	}
	return g.cfg.Peers(id)
}

func (g *Group) learnAddresses(list []Address) {
	if len(g.addresses) > addressesMax {
		g.addresses = slices.DeleteFunc(g.addresses, func(a Address) bool { return !inConf(g.conf, a.Replica) })
	}
	for _, a := range list {
		if !slices.Contains(g.addresses, a) {
			g.addresses = append(g.addresses, a)
			g.peersVersion++
		}
	}
}

// loadAddresses reads the addresses in the machine's state, at start and after a snapshot.
func (g *Group) loadAddresses() { g.learnAddresses(g.cfg.Machine.Addresses()) }
