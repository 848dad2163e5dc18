package sim

import (
	"slices"

	"braid/internal/raftid"
	"braid/raftstore/route"
)

// probeLinks stands in for the transport's probes, of which some are lost while there are faults. The routes are the
// product's choice.
func (s *store) probeLinks() {
	w := s.w
	if s.control.routes == nil {
		s.control.routes = route.NewTable(s.id)
	}
	var peers []raftid.StoreID
	for _, o := range w.stores {
		if o != s && s.knows(o) {
			peers = append(peers, o.id)
		}
	}
	s.control.routes.SetPeers(peers)
	for _, o := range w.stores {
		if o != s && o.up && o.control.routes != nil && s.admits(o) && w.linked(s.i, o.i) && (w.quiet || w.chance(2)) {
			s.control.routes.Probed(o.id, route.Outgoing, o.control.routes.Missing())
			o.control.routes.Probed(s.id, route.Incoming, s.control.routes.Missing())
		}
	}
	s.control.routes.Tick()
}

func (w *World) linked(a, b int) bool { return !w.net.blocked[a][b] && !w.net.blocked[b][a] }

// carries reports whether a packet arrives, directly or through the sender's relay.
func (w *World) carries(from, to int) bool {
	if w.stores[from].away != w.stores[to].away {
		return false
	}
	if !w.net.blocked[from][to] {
		return true
	}
	routes := w.stores[from].control.routes
	if routes == nil || w.mut.noRelay {
		return false
	}
	via := routes.Route(storeID(to)).Via
	if via == 0 {
		return false
	}
	relay := w.store(via)
	return relay.up && w.linked(from, relay.i) && w.linked(relay.i, to)
}

// connected reports whether two stores can exchange requests and responses.
func (w *World) connected(a, b int) bool {
	return w.carries(a, b) && w.carries(b, a) && !w.stores[a].paused() && !w.stores[b].paused()
}

// cutLinks cuts links, in one or both directions, until the end of the run. One store keeps all of its links, so
// etcd would serve every client.
func (w *World) cutLinks() {
	hub := w.anyStore()
	rest := slices.DeleteFunc(w.members(), func(s *store) bool { return s == hub })
	for i, a := range rest {
		for _, b := range rest[:i] {
			if i == 1 || w.chance(2) {
				kind := w.rng.IntN(3)
				w.net.blocked[a.i][b.i], w.net.blocked[b.i][a.i] = kind != 0, kind != 1
				w.event("link of %d and %d stays cut (%d)", a.i, b.i, kind)
				w.stats.Partitions++
			}
		}
	}
}
