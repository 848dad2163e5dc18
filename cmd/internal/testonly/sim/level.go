package sim

import "braid/pd/pdpb"

// As in a node, replicas, routers and watches use the current formats from the start, and pd's member table follows.
// The raise is subject to the scenario's faults, so logs also hold entries from before the table, as old ones do.

// raised reports whether the member table has the current cluster version.
func (w *World) raised() bool { return w.table != nil && w.table.Level == pdpb.LevelMax }

// stepLevel has some store order the missing raises now and then.
func (w *World) stepLevel() {
	if !w.raised() && w.chance(10) {
		w.anyStore().raiseLevel()
	}
}

// raiseLevel proposes all missing raises at once. pd refuses those that overtake their predecessors.
func (s *store) raiseLevel() {
	w := s.w
	if !s.up || s.oracle.Directory() == nil {
		return
	}
	level := pdpb.LevelMembership
	if w.table == nil {
		s.command(pdpb.Command{Kind: pdpb.RaiseLevel, Level: level, Replicas: w.replicas, PD: w.pd}, nil)
	} else {
		level = w.table.Level
	}
	for level < pdpb.LevelMax {
		level++
		s.command(pdpb.Command{Kind: pdpb.RaiseLevel, Level: level}, nil)
	}
}

// booted takes a step towards the current cluster version, and reports whether that is reached and every group has a leader.
func (w *World) booted() bool {
	if !w.raised() && w.now%raftTick == 0 {
		w.stores[0].raiseLevel()
	}
	return w.raised() && w.leaderless() == nil
}
