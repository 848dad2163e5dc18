package sim

import (
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// convertMutants drop the rules of the conversion to multi-group mode.
var convertMutants = []Mutant{
	{"dropseed", "V3", "convertcrash", []string{"LIVENESS"}, nil},
	{"ignorelateseed", "V3", "convertcrash", []string{"LIVENESS"}, nil},
	{"reseed", "V3", "convertcrash", []string{"I3", "I8", "I2", "lost acknowledged entries"}, nil},
	{"latecommands", "V3", "convert", []string{"I3"}, nil},
	{"readatregion", "V3", "convert", []string{"I2: read", "I3: read"}, nil},
}

// converting varies a single-group cluster that is converted, and then splits, merges and moves its regions.
func converting(f func(*aim)) aim {
	return elastic(func(a *aim) {
		a.oneGroup, a.convert, a.regions, a.splits, a.reads, a.leases = true, 10, 4, 40, 120, 60
		a.merges = 20
		f(a)
	})
}

// conversion is when the cluster was converted; zero before.
type conversion struct {
	cut pdpb.Cut
	at  time.Duration
}

// single reports whether the cluster is in single-group mode as of the newest cut.
func (w *World) single() bool { return w.aim.oneGroup && w.conversion.cut == 0 }

// groupOfCut is the group whose log holds a cut.
func (w *World) groupOfCut(cut pdpb.Cut) raftid.GroupID {
	if cut <= w.conversion.cut {
		return singleGroup
	}
	return w.orderGroup()
}

// requestConversion sends requests right behind the command, so that they cross it.
func (s *store) requestConversion() {
	c := s.w.check
	s.request(pdpb.Command{Kind: pdpb.Convert})
	c.compact(s)
	c.raiseFence(s.w.anyStore())
	c.clientOps(3)
	c.clientRead()
}

// converted is told of the conversion once, before the checker's mark includes its cut.
func (c *checker) converted(table *pdpb.Cluster) {
	w := c.w
	w.stats.Conversions++
	w.conversion, w.pd = conversion{c.mark.Cut + 1, w.now}, table.PD
}

// interruptConversion crashes a store that is starting pd. Its engine, its cached table and its WAL are
// independent, so any of them may have recorded the conversion.
func (s *store) interruptConversion() {
	w := s.w
	if !s.oracle.Converting() || w.now-w.conversion.at > 200*time.Millisecond || !w.chance(w.aim.interrupt) {
		return
	}
	if w.chance(2) {
		s.flushEngine()
	}
	if d := s.oracle.Directory(); d != nil && w.chance(2) {
		s.cacheTable(d.Cluster)
	}
	s.doomed = w.stats.Steps
}

// delaysPD holds pd's start back in some runs, so that snapshots of the region still carry the seed.
func (w *World) delaysPD() bool {
	return w.conversion.cut%3 == 1 && w.now-w.conversion.at < 400*time.Millisecond
}
