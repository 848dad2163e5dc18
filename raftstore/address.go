package raftstore

import (
	"slices"

	"braid/raftstore/raftid"
)

// Address says on which store a replica lives. Replica ids are never reused, so an address never
// becomes wrong, and a group may learn it from any source (G1).
type Address struct {
	Replica raftid.ReplicaID
	Store   raftid.StoreID
}

// addressesMax is how many addresses a group keeps before it forgets those of former replicas.
const addressesMax = 64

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
func (g *Group) loadAddresses() {
	if g.peerMachine != nil {
		g.learnAddresses(g.peerMachine.Addresses())
	}
}
