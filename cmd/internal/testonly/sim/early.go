package sim

import (
	"braid/internal/raftid"
	"braid/pd/early"
	"braid/pd/order"
)

var earlyAims = []string{"early", "earlylost", "earlymixed", "earlymembers", "earlytiny", "earlyrepair", "earlydrop", "earlytxns", "earlydown", "earlyrecover", "earlybatches"}

var earlyMutants = []Mutant{
	{"earlywhilebehind", "Y1", "earlydown", []string{"Y1: region"}, nil},
	{"earlyanyfacts", "Y1", "earlymixed", []string{"Y1: early cut"}, nil},
	{"awaitonepart", "Y3", "earlytxns", []string{"I3", "I8", "T3", "atomicity", "the log has term", "this replica counts", "applied is"}, nil},
	{"keepatcommit", "Y2", "earlylost", []string{"I8", "the log has term", "this replica counts", "applied is"}, nil},
	{"confirmanyterm", "Y3", "earlylost", []string{"I3", "I8", "the log has term", "this replica counts", "applied is"}, nil},
	{"cutbehind", "Y4", "earlylost", []string{"I8", "the log has term", "this replica counts", "applied is"}, nil},
	{"keepafterdrop", "Y5", "earlylost", []string{"I3"}, nil},
	{"neverdrop", "Y5", "earlylost", []string{"LIVENESS"}, nil},
	{"dropunknown", "Y6", "early", []string{"I3", "I2"}, nil},
	{"fatefromlog", "Y6", "earlylost", []string{"I3", "I8", "the log has term", "this replica counts", "applied is"}, nil},
	{"readundecided", "Y7", "early", []string{"I2: read"},
		func(m *mutants) { m.product = []string{"earlyread"} }},
}

// stepEarly draws the leaders of regions to pd's, as the scheduler does.
func (w *World) stepEarly() {
	if !w.aim.early || w.quiet || !w.chance(6) {
		return
	}
	s, d := w.anyStore(), pick(w, w.regions)
	if !s.up {
		return
	}
	leader, _ := s.oracle.Leader()
	if peer, ok := d.PeerOn(leader); ok && leader != s.id && s.groups[d.ID] != nil && s.groups[d.ID].leading {
		s.groups[d.ID].in.Offer, s.groups[d.ID].ready = peer.Replica, true
	}
}

// shortOfCPU lets the store offer larger batches early in some ticks.
func (s *store) shortOfCPU() bool { return s.ticks%shortOfCPUPeriod < s.w.aim.shortOfCPU }

const shortOfCPUPeriod = 16

// coupled follows a turn that has offered an early part. Some of those entries are late, and some are lost because the
// followers elect another leader.
func (g *group) coupled() {
	s, w := g.s, g.s.w
	if pd := s.groups[raftid.PDGroup]; pd != nil {
		pd.wake()
	}
	switch {
	case w.calm || w.quiet:
	case w.chance(w.aim.lateEarly):
		g.mute(12 + w.rng.IntN(12))
	case !w.chance(w.aim.loseEarly):
	case w.chance(2):
		g.mute(10 + w.rng.IntN(30))
	default:
		g.mute(40 + w.rng.IntN(100))
		g.replace()
		w.net.muted.patient = w.chance(2)
		w.crashSoon(s, 4)
	}
}

// earlyLagMax is twice the entries that Y1 lets a voter lack, since a turn may append more after its early part.
const earlyLagMax = 16

// checkVotersKeepUp holds an early part against the logs that the voters have ever had, not the leader's view of them.
// The leader's log began at first before the turn.
func (g *group) checkVotersKeepUp(first uint64) {
	w, st := g.s.w, g.g.Status()
	if w.mut.uncheckedEarlyParts {
		return
	}
	current, heirs, quorum := 0, 0, len(st.Voters)/2+1
	for _, voter := range st.Voters {
		longest := w.check.longestLog[replicaKey{g.id, raftid.ReplicaID(voter)}]
		if longest+earlyLagMax >= st.Last {
			current++
		}
		store, _ := g.g.StoreOf(raftid.ReplicaID(voter))
		if store != g.s.id && longest+1 >= first && (!w.aim.control || g.s.alive(store)) {
			heirs++
		}
	}
	if current < quorum {
		w.fail("Y1: region %d offers entry %d early, and only %d of %d voters are near it", g.id, st.Last, current, len(st.Voters))
	}
	if heirs < quorum && quorum < len(st.Voters) {
		w.fail("Y1: region %d offers entry %d early, and only %d followers of %d voters are up and need no snapshot", g.id, st.Last, heirs, len(st.Voters))
	}
}

// replicaKey names a replica of a group.
type replicaKey struct {
	group   raftid.GroupID
	replica raftid.ReplicaID
}

// checkEarlyCut requires that a kept early cut leaves the directory alone, on which Y7 relies.
func (c *checker) checkEarlyCut(res *order.CutResult) {
	if len(res.Splits)+len(res.Merges)+len(res.PeerChanges) > 0 {
		c.w.fail("Y1: early cut %d changes the directory", res.Mark.Cut)
	}
	c.w.stats.EarlyDecisions += len(res.Decided)
}

// mute loses a replica's messages for some steps.
func (g *group) mute(steps int) {
	w := g.s.w
	w.net.muted = muted{store: g.s.i, group: g.id, until: w.stats.Steps + steps}
	w.event("s%d g%d is muted until %d", g.s.i, g.id, w.net.muted.until)
}

// replace tells a leader's followers that its store is down.
func (g *group) replace() {
	for _, s := range g.s.w.stores {
		if other := s.groups[g.id]; s.up && s != g.s && other != nil {
			other.in.Down, other.ready = append(other.in.Down, g.s.id), true
		}
	}
}

// hasten lets early cuts time out.
func (s *store) hasten() {
	w := s.w
	if m := s.member(); m != nil && (w.aim.hasty || s.ticks%4 == 0) && !(w.net.muted.patient && w.stalled(w.net.muted.until)) {
		m.Hasten()
	}
}

// muted is a replica whose messages are lost until a step.
type muted struct {
	store   int
	group   raftid.GroupID
	until   int
	patient bool // no early cut times out meanwhile
}

func (w *World) isMuted(p *packet) bool {
	m := &w.net.muted
	return (p.kind == raftPacket || p.kind == controlPacket) && p.from == m.store && p.group == m.group && w.stalled(m.until)
}

// earlyCutPassed counts outcomes. Some leaders are replaced before their followers hear that they have kept the cut.
func (s *store) earlyCutPassed(o early.Outcome) {
	w := s.w
	if o == early.Dropped {
		w.stats.EarlyDropped++
		return
	}
	w.stats.EarlyKept++
	if g := s.groups[raftid.PDGroup]; !w.calm && !w.quiet && w.chance(w.aim.loseNotice) {
		g.mute(40 + w.rng.IntN(60))
		g.replace()
		w.crashSoon(s, 2)
	}
}
