package placement

import (
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// scheduler decides what should change without being asked, and records that as operators. The planner takes the
// operators that move replicas through the same steps as requested moves. All of it is lost with pd's term.
type scheduler struct {
	shared
	term   uint64
	copies copyLedger

	// The rules, in the order in which they get at the stores' budgets.
	stuckMoves stuckMoveRule
	repairs    repairRule
	zoneSpread zoneRule
	disks      diskRule
	spares     spareRule
	splits     splitRule
	leaders    leaderRule
	replicas   replicaRule
	merges     mergeRule
}

// shared is what every rule works with. A rule reads the statistics and the score, and starts operators. Whatever else
// it has to remember is in its own type, and its method track keeps that up to date even while the scheduler is paused.
type shared struct {
	*statistics
	ops   *operators
	score *scorer
}

func newScheduler(term uint64, self raftid.StoreID) *scheduler {
	stats := &statistics{self: self, storeByID: map[raftid.StoreID]*storeState{}, regionByID: map[raftid.GroupID]*regionState{}}
	ops := &operators{statistics: stats}
	s := &scheduler{shared: shared{stats, ops, &scorer{statistics: stats, ops: ops}}, term: term}
	s.stuckMoves = stuckMoveRule{s.shared}
	s.repairs = repairRule{shared: s.shared, waiting: map[*regionState]bool{}}
	s.zoneSpread = zoneRule{s.shared}
	s.disks = diskRule{s.shared}
	s.spares = spareRule{s.shared}
	s.splits = splitRule{shared: s.shared, attempts: map[*regionState]splitAttempts{}}
	s.leaders = leaderRule{shared: s.shared, repairs: &s.repairs, splits: &s.splits}
	s.replicas = replicaRule{shared: s.shared, splits: &s.splits, departures: map[*regionState]departure{}}
	s.merges = mergeRule{shared: s.shared, changedAt: map[*regionState]time.Duration{}}
	return s
}

// schedulerFor returns the scheduler for the view's term, or nil if the view has no use for one.
func (m *Memory) schedulerFor(v View) *scheduler {
	switch {
	case v.Policy == nil || v.Directory.Mode != pdpb.MultiGroup || v.Directory.Cluster == nil:
		m.scheduler = nil
	case m.scheduler == nil || m.scheduler.term != v.Term:
		m.scheduler = newScheduler(v.Term, v.Self)
	}
	return m.scheduler
}

// Due returns the time at which Plan has work even if the last round was idle and the directory is unchanged.
func (m *Memory) Due() (time.Duration, bool) {
	if s := m.scheduler; s != nil {
		return s.now + s.policy.Interval, true
	}
	return 0, false
}

// run performs a tick if one is due.
func (s *scheduler) run(v View, now time.Duration, round *Round) {
	s.policy = *v.Policy
	for _, m := range v.Directory.Cluster.Moves { // in every round, because a move may begin and end between two ticks
		s.hold(m.Group, now, MoveReplica)
	}
	if s.tick > 0 && now < s.now+s.policy.Interval {
		return
	}
	s.dir, s.now, s.ops.round = v.Directory, now, round
	s.tick++
	s.track(v.Alive)
	// A repair waits only for other repairs: the remaining moves may hold their budgets for as long as a comparison takes.
	s.ops.chargeCopies(func(o *Operator) bool { return o.Reason == reasonRepair })
	if !s.paused() {
		s.stuckMoves.run()
		s.repairs.run()
	}
	s.ops.chargeCopies(func(o *Operator) bool { return o.Reason != reasonRepair })
	if !s.paused() {
		s.zoneSpread.run()
		s.disks.run()
		s.spares.run()
		s.splits.run()
		s.leaders.run()
		s.replicas.run()
		s.merges.run()
	}
	s.splits.request()
	s.ops.requestTransfers()
}

// track brings everything that the rules depend on up to date.
func (s *scheduler) track(alive func(raftid.StoreID) bool) {
	round := s.ops.round
	round.Stats = append(round.Stats, s.trackStores(alive)...)
	s.spares.track() // before the regions, because a spare does not make its region irregular
	s.trackRegions()
	s.ops.review()
	s.repairs.track()
	s.splits.track()
	s.replicas.track()
	s.merges.track()
	s.copies.tick()
	s.assessPressure()
	s.tally()
	s.ops.chargeAll()
	s.markMinorZone()
	s.score.assess()
}

// Hold keeps balancing from undoing a manual leadership transfer for Policy.Rest.
func (m *Memory) Hold(region raftid.GroupID) {
	if s := m.scheduler; s != nil {
		s.hold(region, s.now, TransferLeader)
	}
}

// hold also cancels an operator of the kind that was requested.
func (s *statistics) hold(group raftid.GroupID, now time.Duration, requested OperatorKind) {
	r := s.region(group)
	r.heldUntil = now + s.policy.Rest
	if r.operator != nil && r.operator.Kind == requested {
		r.operator.Result = resultOverridden
	}
}
