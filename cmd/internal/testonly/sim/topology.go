package sim

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb"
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
func (w *World) anyStore() *store { return pick(w, w.members()) }

// members returns the stores that run or will restart.
func (w *World) members() []*store {
	return slices.DeleteFunc(slices.Clone(w.stores), func(s *store) bool { return s.joining || s.wiped })
}

// descriptors returns all groups as of the newest cut.
func (w *World) descriptors() []pdpb.Descriptor {
	if w.single() {
		return w.regions
	}
	return append(slices.Clone(w.regions), w.pd)
}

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

// onQuorum reports whether an entry is durable on a member of every quorum of its group (I8).
func (w *World) onQuorum(id raftid.GroupID, index, term uint64) bool {
	return w.ended[id] != nil || w.blocksElections(w.descriptor(id), func(s *store) bool { return holds(s, id, index, term) })
}

// blocksElections reports whether every quorum of a group includes a store that matches. A store whose
// disk was lost counts too: it never votes again.
func (w *World) blocksElections(d *pdpb.Descriptor, match func(*store) bool) bool {
	for _, half := range []pdpb.Role{pdpb.Incoming, pdpb.Demoting} {
		voters, others := 0, 0
		for _, p := range d.Peers {
			if s := w.store(p.Store); p.Role == pdpb.Voter || p.Role == half {
				if voters++; s != w.operator.lost && !match(s) {
					others++
				}
			}
		}
		if others <= voters/2 {
			return true
		}
	}
	return false
}
