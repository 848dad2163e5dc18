package region

import (
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
)

// succession tells a new leader who led its keys last, so that lease timers can continue (L8). It is kept in
// memory only: a leader that does not know its predecessor restarts the timers.
type succession struct {
	// leaders are those of the latest terms, oldest first. A split may be applied a few terms after its own.
	leaders [4]termLeader
	origins []regionpb.Predecessor // of the region's first leader
}

type termLeader struct {
	term    uint64
	replica raftid.ReplicaID
}

// predecessor appends the leader of a term of a region, if it is known.
func (s *succession) predecessor(dst []regionpb.Predecessor, d *pdpb.Descriptor, term uint64) []regionpb.Predecessor {
	for _, p := range d.Peers {
		for _, l := range s.leaders {
			if l == (termLeader{term, p.Replica}) {
				return append(dst, regionpb.Predecessor{Store: p.Store, Region: d.ID, Term: term, Span: d.Span})
			}
		}
	}
	return dst
}

// change reports the end and the start of this replica's leadership. It comes before the role is set.
func (s *succession) change(r *Replica, h raftstore.Handle, role raftstore.Role, transferred bool) {
	was, d := r.role, &r.applier.position().Descriptor
	if endsTerm(was, role) {
		s.resign(r, transferred)
	}
	if f := r.cfg.Observer.Elected; f != nil && beginsTerm(was, role) {
		// A leader serves only after its first entry has committed, so every later leader's log shows its term.
		var from []regionpb.Predecessor
		if role.Open-1 == d.StartIndex {
			from = s.origins
		} else if term, ok := h.TermAt(role.Open - 1); ok {
			from = s.predecessor(nil, d, term)
		}
		f(role.Term, d.Span, from)
	}
	if last := len(s.leaders) - 1; role.Leader != 0 && s.leaders[last].term != role.Term {
		copy(s.leaders[:], s.leaders[1:])
		s.leaders[last] = termLeader{role.Term, role.Leader}
	}
}

func (s *succession) resign(r *Replica, transferred bool) {
	if f := r.cfg.Observer.Resigned; f != nil && r.role.Leading {
		f(transferred || Frozen(r.applier.position()) != 0)
	}
}

// InheritSplit tells a new replica, before it runs, that parent is applying the split that creates it.
func InheritSplit(child, parent *Replica) {
	d, from := &child.applier.position().Descriptor, parent.applier.position().Descriptor
	from.Span = d.Span
	child.succession.origins = parent.succession.predecessor(nil, &from, d.StartTerm)
}

// InheritMerge tells a new replica, before it runs, which stopped replicas it replaces.
func InheritMerge(merged, left, right *Replica) {
	s := &merged.succession
	for _, r := range []*Replica{left, right} {
		pos := r.applier.position()
		s.origins = r.succession.predecessor(s.origins, &pos.Descriptor, pos.Term)
	}
}
