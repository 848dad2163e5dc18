package sim

import (
	"slices"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// descriptor returns a region's or pd's descriptor as of the newest cut.
func (w *World) descriptor(id raftid.GroupID) *pdpb.Descriptor {
	if id == raftid.PDGroup {
		return &w.pd
	}
	return w.byID(id)
}

func (w *World) store(id raftid.StoreID) *store { return w.stores[id-1] }

// holders returns the stores that a group's descriptor names.
func (w *World) holders(id raftid.GroupID) (list []*store) {
	for _, p := range w.descriptor(id).Peers {
		list = append(list, w.store(p.Store))
	}
	return list
}

// anyStore picks a store for a client or a fault.
func (w *World) anyStore() *store { return pick(w, w.stores) }

// anyHost picks a store that has a replica of the group, even one that the descriptor no longer
// names: a client with a stale cache would ask it.
func (w *World) anyHost(id raftid.GroupID) *store {
	list := slices.DeleteFunc(slices.Clone(w.stores), func(s *store) bool { return s.groups[id] == nil })
	if len(list) == 0 {
		return w.anyStore()
	}
	return pick(w, list)
}

// anyPeer picks a replica of the group.
func (w *World) anyPeer(id raftid.GroupID) raftid.ReplicaID {
	return pick(w, w.descriptor(id).Peers).Replica
}

func pick[T any](w *World, list []T) T { return list[w.rng.IntN(len(list))] }

// onQuorum reports whether an entry is durable on a majority of its group's voters (I8).
func (w *World) onQuorum(id raftid.GroupID, index, term uint64) bool {
	n, stores := 0, w.holders(id)
	for _, s := range stores {
		if holds(s, id, index, term) {
			n++
		}
	}
	return n > len(stores)/2
}
