package sim

import (
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/region/host"
)

// stalls holds the steps until which parts of a store stand still. Replica moves go wrong when one store
// misses several of their steps, and crashes and partitions are usually too short for that. Stalls outlast
// restarts.
type stalls struct {
	tasks  [host.NumTasks]int
	log    int // nothing is synced
	engine int // nothing is flushed in the background
	down   int // it does not restart
	pause  int // the whole process stands still
	deaf   int // group receives nothing
	group  raftid.GroupID
	// It is told that it is a last choice, or that its entries reach nobody; and they are really lost.
	lastChoice, blocked, appends int
}

// stalled reports whether a stall that ends at a step is in effect.
func (w *World) stalled(until int) bool { return !w.calm && w.stats.Steps < until }

func (s *store) paused() bool { return s.up && s.w.stalled(s.stalls.pause) }

// stall stalls a part of a store, or cuts the power of all.
func (w *World) stall() {
	s := w.anyStore()
	st, until := &s.stalls, w.stats.Steps+100+w.rng.IntN(900)
	w.stats.Stalls++
	switch x := w.rng.IntN(20); {
	case x < 4:
		st.tasks[pick(w, []host.Task{host.TaskReconcile, host.TaskStartChildren, host.TaskDiscard, host.TaskDiscard})] = until
	case x < 9:
		st.engine, st.tasks[host.TaskFlush] = until, until
	case x < 11:
		st.log = w.stats.Steps + w.rng.IntN(150)
	case x < 13:
		st.down, s.doomed = until, w.stats.Steps
	case x < 19:
		st.deaf, st.group = until, pick(w, w.descriptors()).ID
	default:
		for _, s := range w.members() {
			s.doomed = w.stats.Steps
		}
	}
	w.event("s%d stalls: %v", s.i, *st)
}

// chaseSplit moves one or both halves of a split off a store that is slow to apply or flush it.
func (w *World) chaseSplit(parent, child raftid.GroupID) {
	s, missed := pick(w, w.holders(parent)), false
	for _, o := range w.holders(parent) {
		if o.stalls.group == parent && w.stalled(o.stalls.deaf) {
			s, missed = o, true
		}
	}
	st, until := &s.stalls, w.stats.Steps+300+w.rng.IntN(400)
	st.engine, st.tasks[host.TaskFlush] = until, until
	groups := pick(w, [][]raftid.GroupID{{parent}, {parent}, {child}, {child, parent}})
	switch {
	case missed && w.chance(2): // the other follower skips it too: replicas without state must vote (B6)
		for _, o := range w.holders(parent) {
			if g := o.groups[parent]; o != s && g != nil && !g.leading {
				o.doomed, o.stalls.down = w.stats.Steps, until
			}
		}
	case missed: // it may skip the split by a snapshot, and crash before it discards the child's half
		st.group, st.deaf, st.tasks[host.TaskDiscard], s.doomed = parent, until-200, until+1, until
		st.down, groups = until, []raftid.GroupID{child}
	case w.chance(3): // the child has a log and no state while it is moved away
		s.doomed, st.down = w.stats.Steps+60, until
	}
	for _, id := range groups {
		w.operator.evict = append(w.operator.evict, pdpb.Move{Group: id, From: s.id})
	}
}
