package placement

import (
	"time"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// scheduler decides what should change of its own accord, and records that as operators. The planner takes the
// operators that move replicas through the same steps as requested moves. All of it is lost with pd's term.
type scheduler struct {
	policy Policy
	term   uint64
	self   raftid.StoreID
	dir    *order.Directory // of the last tick
	now    time.Duration    // of the last tick
	tick   int

	storeByID  map[raftid.StoreID]*storeState
	regionByID map[raftid.GroupID]*regionState
	stores     []*storeState  // the members, by id
	regions    []*regionState // in key order
	pd         regionState    // the placement group, which has no load or size
	zones      int
	total      float64 // requests per second, smoothed
	fading     bool    // the load has fallen far below that average
	pressed    bool    // load counts, because a store is under pressure
	grownTick  int     // when a store last began to take replicas, or zero
	unsettled  int     // regions whose load or size is unknown or about to change

	balance   [numDimensions]imbalance
	colocated bool // region leaders belong with this store
	skew      clientSkew
	partners  partnership

	copies   copyLedger
	running  []*Operator
	finished []Operator // the last historyMax
	started  uint64
	busyTick int                   // when an operator last succeeded
	count    [numOperatorKinds]int // of running
	round    *Round                // during a tick
}

// schedulerFor returns the scheduler for the view's term, or nil if the view has no use for one.
func (m *Memory) schedulerFor(v View) *scheduler {
	switch {
	case v.Policy == nil || v.Directory.Mode != pdpb.MultiGroup || v.Directory.Cluster == nil:
		m.scheduler = nil
	case m.scheduler == nil || m.scheduler.term != v.Term:
		m.scheduler = &scheduler{
			term: v.Term, self: v.Self,
			storeByID: map[raftid.StoreID]*storeState{}, regionByID: map[raftid.GroupID]*regionState{},
		}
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

// run performs a tick if one is due. Earlier rules come first to the stores' budgets.
func (s *scheduler) run(v View, now time.Duration, round *Round) {
	s.policy = *v.Policy
	for _, m := range v.Directory.Cluster.Moves { // in every round, because a move may begin and end between two ticks
		s.hold(m.Group, now, MoveReplica)
	}
	if s.tick > 0 && now < s.now+s.policy.Interval {
		return
	}
	s.dir, s.now, s.round = v.Directory, now, round
	s.tick++
	s.trackStores(v.Alive)
	s.trackRegions()
	s.reviewOperators()
	s.copies.tick()
	s.assessPressure()
	s.tally()
	s.colocated = s.colocates()
	markMinorZone(s)
	s.assessBalance()
	s.countPartners()
	// A repair waits only for other repairs: the remaining moves may hold their budgets for as long as a comparison takes.
	chargeCopies(s.running, func(o *Operator) bool { return o.Reason == reasonRepair })
	if !s.paused() {
		s.cancelStuckMoves()
		s.repair()
	}
	chargeCopies(s.running, func(o *Operator) bool { return o.Reason != reasonRepair })
	if !s.paused() {
		s.spreadZones()
		s.relieveDisks()
		adoptSpares(s)
		s.splitRegions()
		s.placeLeaders()
		s.balanceReplicas()
		s.mergeRegions()
	}
	s.requestOperators()
}

func chargeCopies(operators []*Operator, match func(*Operator) bool) {
	for _, o := range operators {
		if match(o) {
			o.chargeCopy()
		}
	}
}

func (s *scheduler) paused() bool { return s.dir.Cluster.Paused }

// settled reports whether enough is known about the regions to compare stores (K1).
func (s *scheduler) settled() bool { return 8*s.unsettled < len(s.regions) }

// Hold keeps balancing from undoing a manual leadership transfer for Policy.Rest.
func (m *Memory) Hold(region raftid.GroupID) {
	if s := m.scheduler; s != nil {
		s.hold(region, s.now, TransferLeader)
	}
}

// hold also cancels an operator of the kind that was requested.
func (s *scheduler) hold(group raftid.GroupID, now time.Duration, requested OperatorKind) {
	r := s.region(group)
	r.heldUntil = now + s.policy.Rest
	if r.operator != nil && r.operator.Kind == requested {
		r.operator.Result = resultOverridden
	}
}
