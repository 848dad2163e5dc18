package placement

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// View is the cluster as one member sees it. Check needs a directory with a member table.
type View struct {
	Directory *order.Directory
	// Alive reports whether a store is reachable; the local one is.
	Alive func(raftid.StoreID) bool
	// Policy, if set, makes Plan run the scheduler. Self then leads the placement group in Term.
	Policy *Policy
	Self   raftid.StoreID
	Term   uint64
}

// layout indexes a View for choosing stores.
type layout struct {
	dir      *order.Directory
	members  map[raftid.StoreID]*pdpb.Member
	alive    map[raftid.StoreID]bool
	regions  map[raftid.StoreID]int // each store's region replicas
	voting   []*pdpb.Member
	learners []raftid.StoreID // started learner members
	// excluded are the members that should hold no voter.
	excluded map[raftid.StoreID]bool
	moves    map[raftid.GroupID]pdpb.Move
	// replacements are the members that come first for the replicas of dead ones.
	replacements map[raftid.StoreID]bool

	scheduler *scheduler                          // may be nil
	reports   map[raftid.GroupID]pdpb.GroupReport // may be nil
	// kept is what each store's voters weigh, without those that earlier goals have dropped. It is nil until needed.
	kept    map[raftid.StoreID]float64
	choices *partnerChoices            // likewise
	held    map[raftid.StoreID]float64 // likewise; see holdings
}

func newLayout(v View) *layout {
	l := &layout{
		dir: v.Directory, members: map[raftid.StoreID]*pdpb.Member{}, alive: map[raftid.StoreID]bool{}, regions: map[raftid.StoreID]int{},
		excluded: map[raftid.StoreID]bool{}, moves: map[raftid.GroupID]pdpb.Move{}, replacements: map[raftid.StoreID]bool{},
	}
	for _, r := range membership.Replacements(l.dir.Cluster) {
		l.replacements[r.New] = true
	}
	for _, m := range l.dir.Cluster.Moves {
		l.moves[m.Group] = m
	}
	for i := range l.dir.Cluster.Members {
		m := &l.dir.Cluster.Members[i]
		l.members[m.ID], l.alive[m.ID] = m, v.Alive(m.ID)
		if !m.CanVote() || m.Draining {
			l.excluded[m.ID] = true
		}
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

// follow adds a scheduler's moves to the requested ones, and its statistics to the choice of stores.
func (l *layout) follow(s *scheduler) {
	if l.scheduler = s; s == nil {
		return
	}
	for _, o := range s.ops.running {
		if o.Kind == MoveReplica && o.Result == "" {
			l.moves[o.Group] = pdpb.Move{Group: o.Group, From: o.From, To: o.To}
		}
	}
}

// holdings returns what each store's region replicas weigh, with those that earlier goals have assigned to it.
func (l *layout) holdings() map[raftid.StoreID]float64 {
	if l.held == nil {
		l.held = map[raftid.StoreID]float64{}
		for i := range l.dir.Regions {
			r := &l.dir.Regions[i]
			weight := l.weigh(r)
			for _, p := range r.Peers {
				l.held[p.Store] += weight
			}
		}
	}
	return l.held
}

// steady is a quick test that a group is at its goal.
func (l *layout) steady(g *pdpb.Descriptor) bool {
	limit := membership.VotersMax(l.dir, g.ID)
	if _, moving := l.moves[g.ID]; moving || len(g.Peers) != min(len(l.voting), limit) || len(l.learners) > 0 && l.onLearners(g) {
		return false
	}
	return !slices.ContainsFunc(g.Peers, func(p pdpb.Peer) bool { return p.Role != pdpb.Voter || l.excluded[p.Store] })
}

func (l *layout) onLearners(g *pdpb.Descriptor) bool { return OnLearners(l.dir, len(l.voting), g.ID) }

// OnLearners reports whether the learner members of a cluster with so many voting ones get a replica of a group: if it
// will need their votes, or if every voter holds every region. A learner is then a full copy, as in etcd.
func OnLearners(dir *order.Directory, voting int, group raftid.GroupID) bool {
	return voting < membership.VotersMax(dir, group) || voting <= dir.Cluster.Replicas
}

// goal is the configuration that a group should reach.
type goal struct {
	// voters are fewer than want when no running store can take the missing replicas.
	voters   []raftid.StoreID
	want     int              // N1's count
	awaited  []raftid.StoreID // replacements that will be the missing voters, once they run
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
	o := goal{want: min(len(l.voting), limit), move: l.moves[g.ID]}
	if l.onLearners(g) {
		o.learners = l.learners
	}
	for _, p := range g.Peers {
		if m := l.members[p.Store]; m != nil && m.CanVote() && l.preference(g, m, o.move) == preferStaying {
			o.voters = append(o.voters, m.ID)
		}
	}
	for len(o.voters) > o.want {
		o.voters = l.dropSurplus(g, o.voters)
	}
	// A replacement that starts raises N1's count, so it must not take one of the places that exist without it.
	places := min(len(l.voting)+l.unstartedReplacements(), limit)
	for vacancies := l.vacancies(g, places); len(o.voters)+len(o.awaited) < places; vacancies-- {
		m := l.nextVoter(g, &o, vacancies > 0)
		if m == nil {
			break
		}
		_, present := g.PeerOn(m.ID)
		if l.awaits(m) && !slices.Contains(g.Voters(), m.ID) {
			o.awaited = append(o.awaited, m.ID)
		} else {
			o.voters = append(o.voters, m.ID)
		}
		if !present {
			l.holdings()[m.ID] += l.weigh(g)
		}
	}
	o.awaited = o.awaited[:min(len(o.awaited), o.want-len(o.voters))]
	return o
}

// nextVoter returns the best member that a goal does not have yet, or nil. For a vacancy, a replacement is preferred to
// other stores without a replica, even if it has yet to start.
func (l *layout) nextVoter(g *pdpb.Descriptor, o *goal, vacancy bool) (best *pdpb.Member) {
	if m := l.members[o.move.To]; m != nil && m.CanVote() && len(o.voters) == o.want-1 && !slices.Contains(o.voters, m.ID) &&
		l.preference(g, m, o.move) == preferMoveTarget {
		return m // saves the search in the most common case
	}
	choices, weight := l.partnerChoicesFor(g), l.weigh(g)
	var companions []*storeState
	if choices != nil {
		companions = choices.states(o.voters)
	}
	var bestRank [6]float64
	for i := range l.dir.Cluster.Members {
		m := &l.dir.Cluster.Members[i]
		preference, down := unusable, !l.alive[m.ID]
		if m.CanVote() {
			preference = l.preference(g, m, o.move)
		}
		if preference == unusable && vacancy && l.awaits(m) {
			preference, down = preferEmpty, false
		}
		if preference == unusable || slices.Contains(o.voters, m.ID) || slices.Contains(o.awaited, m.ID) {
			continue
		}
		replaces, strangers := vacancy && l.replacements[m.ID], 0
		if choices != nil && !replaces {
			strangers = choices.strangers(m.ID, l.holdings()[m.ID]+weight, companions)
		}
		rank := [6]float64{
			float64(preference), oneIf(down), float64(l.drawbacks(m.ID, o.voters)), oneIf(!replaces), float64(strangers), l.holdings()[m.ID],
		}
		if best == nil || slices.Compare(rank[:], bestRank[:]) < 0 {
			best, bestRank = m, rank
		}
	}
	if choices != nil && best != nil {
		choices.choose(best.ID, companions)
	}
	return best
}

func oneIf(b bool) float64 { return float64(boolToInt(b)) }

// drawbacks ranks a store as a companion of some voters. Worst is a stalled learner or no disk space, then a shared
// zone, then little disk space, then the minor zone.
func (l *layout) drawbacks(store raftid.StoreID, voters []raftid.StoreID) int {
	s := l.scheduler
	if s == nil || s.storeByID[store] == nil {
		return 0
	}
	rank, full, minor := l.crowdingOf(store, voters)
	if st := s.storeByID[store]; s.tick < st.avoidUntil || st.fullness(0) >= diskCritical {
		rank += len(voters) + 1
	}
	return 4*rank + 2*boolToInt(full) + boolToInt(minor)
}

// keeps reports whether an existing learner is still of use, if need be after its store has come back.
func (l *layout) keeps(o *goal, store raftid.StoreID) bool {
	m := l.members[store]
	return slices.Contains(o.voters, store) || slices.Contains(o.learners, store) || store == o.move.To ||
		m != nil && m.CanVote() && (len(o.voters) < o.want || l.hasSpares(m))
}

func (l *layout) runs(store raftid.StoreID) bool { return l.alive[store] }

// without returns the stores of a that are not in b.
func without(a, b []raftid.StoreID) (rest []raftid.StoreID) {
	for _, s := range a {
		if !slices.Contains(b, s) {
			rest = append(rest, s)
		}
	}
	return rest
}
