package placement

import (
	"cmp"
	"slices"

	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// View is the cluster as one member sees it. The directory must have a member table.
type View struct {
	Directory *order.Directory
	// Alive reports whether a store is reachable; the local one is.
	Alive func(raftid.StoreID) bool
}

// layout indexes a View for choosing stores.
type layout struct {
	dir     *order.Directory
	members map[raftid.StoreID]*pdpb.Member
	alive   map[raftid.StoreID]bool
	// regions counts each store's region replicas, including those that earlier goals have assigned to it.
	regions  map[raftid.StoreID]int
	voting   []*pdpb.Member
	learners []raftid.StoreID // started learner members
}

func newLayout(v View) *layout {
	l := &layout{
		dir: v.Directory, members: map[raftid.StoreID]*pdpb.Member{}, alive: map[raftid.StoreID]bool{}, regions: map[raftid.StoreID]int{},
	}
	for i := range l.dir.Cluster.Members {
		m := &l.dir.Cluster.Members[i]
		l.members[m.ID], l.alive[m.ID] = m, v.Alive(m.ID)
		if m.CanVote() {
			l.voting = append(l.voting, m)
		} else if m.Started && !m.Leaving {
			l.learners = append(l.learners, m.ID)
		}
	}
	for i := range l.dir.Regions {
		for _, p := range l.dir.Regions[i].Peers {
			l.regions[p.Store]++
		}
	}
	return l
}

// goal is the configuration that a group should reach.
type goal struct {
	// voters are fewer than want when no running store can take the missing replicas.
	voters   []raftid.StoreID
	want     int // N1's count
	learners []raftid.StoreID
	move     pdpb.Move
}

// preference orders the candidates for a group's voters, best first.
type preference int

const (
	preferStaying preference = iota // votes already
	preferMoveTarget
	preferMoveSource // stays while the target is down
	preferLearner    // has some of the data
	preferEmpty
	preferDrainingVoter
	preferDrainingLearner
	preferDraining
	unusable
)

func (l *layout) preference(g *pdpb.Descriptor, m *pdpb.Member, move pdpb.Move) preference {
	p, present := g.PeerOn(m.ID)
	votes := present && (p.Role == pdpb.Voter || p.Role == pdpb.Incoming)
	switch {
	case votes && m.Draining:
		return preferDrainingVoter
	case votes && m.ID == move.From:
		return preferMoveSource
	case votes:
		return preferStaying
	case !l.alive[m.ID]:
		return unusable
	case m.Draining && present:
		return preferDrainingLearner
	case m.Draining:
		return preferDraining
	case m.ID == move.To:
		return preferMoveTarget
	case present:
		return preferLearner
	}
	return preferEmpty
}

// goal chooses a group's voters. A voter never loses its place merely because its store is down.
func (l *layout) goal(g *pdpb.Descriptor) goal {
	limit := membership.VotersMax(l.dir, g.ID)
	o := goal{want: min(len(l.voting), limit)}
	o.move, _ = l.dir.Cluster.MoveOf(g.ID)
	if len(l.voting) < limit {
		o.learners = l.learners
	}
	for _, p := range g.Peers {
		if m := l.members[p.Store]; m != nil && m.CanVote() && l.preference(g, m, o.move) == preferStaying {
			o.voters = append(o.voters, m.ID)
		}
	}
	if len(o.voters) == o.want {
		return o
	}
	candidates := slices.DeleteFunc(slices.Clone(l.voting), func(m *pdpb.Member) bool { return l.preference(g, m, o.move) == unusable })
	down := func(m *pdpb.Member) int {
		if l.alive[m.ID] {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(candidates, func(a, b *pdpb.Member) int {
		return cmp.Or(cmp.Compare(l.preference(g, a, o.move), l.preference(g, b, o.move)), down(a)-down(b), l.regions[a.ID]-l.regions[b.ID])
	})
	o.voters = o.voters[:0]
	for _, m := range candidates[:min(len(candidates), o.want)] {
		o.voters = append(o.voters, m.ID)
		if _, present := g.PeerOn(m.ID); !present {
			l.regions[m.ID]++
		}
	}
	return o
}

// keeps reports whether an existing learner is still of use, if need be after its store has come back.
func (l *layout) keeps(o *goal, store raftid.StoreID) bool {
	m := l.members[store]
	return slices.Contains(o.voters, store) || slices.Contains(o.learners, store) || store == o.move.To ||
		m != nil && m.CanVote() && len(o.voters) < o.want
}

func (l *layout) liveQuorum(voters []raftid.StoreID) bool {
	live := 0
	for _, s := range voters {
		if l.alive[s] {
			live++
		}
	}
	return live >= membership.Quorum(len(voters))
}

// without returns the stores of a that are not in b.
func without(a, b []raftid.StoreID) (rest []raftid.StoreID) {
	for _, s := range a {
		if !slices.Contains(b, s) {
			rest = append(rest, s)
		}
	}
	return rest
}
