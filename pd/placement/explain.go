package placement

import (
	"fmt"
	"math"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// Status is the scheduler's state as of its last tick.
type Status struct {
	Started   uint64     // operators, in this term of pd
	Operators []Operator // the last finished ones, then the running ones
	Stores    []StoreStatus
	HotSpots  []HotSpot
	Progress  Progress
}

// StoreStatus is what a store will hold once the running operators are done.
type StoreStatus struct {
	ID                      raftid.StoreID
	Zone                    string
	State                   string // up, down, lost, no statistics, or full
	DiskShare               float64
	Bytes, Leaders          uint64
	ReplicaLoad, LeaderLoad float64
	ClientLoad              *float64     // nil without recent statistics
	Utilization             *Utilization // likewise
	RefusesCopies           bool         // for lack of disk space
	Incoming                Backlog
}

// Utilization is the share of each resource that a store has used over its last reports.
type Utilization struct {
	CPU, Disk, Link, Worker float64
	UnderPressure           bool
}

// HotSpot is a busy region that no split would relieve.
type HotSpot struct {
	Group  raftid.GroupID
	Reason string
	Key    []byte  // may be nil
	Load   float64 // requests per second
}

// Explanation says why a region is where it is.
type Explanation struct {
	Leader  raftid.StoreID
	Bytes   uint64
	Load    Load
	Reasons []string
}

// Status returns false if the scheduler is not running.
func (m *Memory) Status() (Status, bool) {
	s := m.scheduler
	if s == nil {
		return Status{}, false
	}
	progress, incoming := s.progress()
	status := Status{Started: s.ops.started, Operators: slices.Clone(s.ops.finished), Progress: progress}
	for _, o := range s.ops.running {
		status.Operators = append(status.Operators, *o)
	}
	sizes := map[*storeState]uint64{}
	replicaLoads, leaderLoads := map[*storeState]float64{}, map[*storeState]float64{}
	for _, r := range s.regions {
		for _, st := range r.voters {
			sizes[st] += r.bytes
			replicaLoads[st] += r.load.onReplica(len(r.voters))
		}
		leaderLoads[r.leader] += r.load.onLeader()
		for _, p := range r.Peers { // a learner member's replicas never vote
			if st := s.storeByID[p.Store]; st != nil && !st.staying && p.Role == pdpb.Learner && !s.copies.pending[copyID{r.ID, p.Store}] {
				sizes[st] += r.bytes
			}
		}
		if f := s.splits.attempts[r].failed[byLoad]; s.splits.recent(f) && !f.noGain && r.load.total() >= s.policy.noiseLoad() {
			status.HotSpots = append(status.HotSpots, HotSpot{r.ID, f.reason, f.key, r.load.total()})
		}
	}
	for _, st := range s.stores {
		status.Stores = append(status.Stores, StoreStatus{
			ID: st.id, Zone: st.zoneName, State: st.state(), DiskShare: st.usedShare(), Bytes: sizes[st], Leaders: uint64(st.held[leaderCount]),
			ReplicaLoad: replicaLoads[st], LeaderLoad: leaderLoads[st], RefusesCopies: st.refusesCopies,
			Incoming: incoming[st.id], ClientLoad: st.reportedClientLoad(), Utilization: st.reportedUtilization(),
		})
	}
	return status, true
}

func (st *storeState) reportedClientLoad() *float64 {
	if !st.usable() {
		return nil
	}
	return new(st.clients.rate)
}

func (st *storeState) reportedUtilization() *Utilization {
	if !st.usable() {
		return nil
	}
	u := st.pressure.mean()
	return &Utilization{u[cpuResource], u[diskResource], u[linkResource], u[workerResource], st.pressure.on}
}

func (st *storeState) state() string {
	switch {
	case st.lost:
		return "lost"
	case !st.alive:
		return "down"
	case !st.fresh:
		return "no statistics"
	case st.overfull():
		return "full"
	}
	return "up"
}

// Explain returns false if the scheduler has not seen the region yet.
func (m *Memory) Explain(region raftid.GroupID) (Explanation, bool) {
	s := m.scheduler
	if s == nil {
		return Explanation{}, false
	}
	at := slices.IndexFunc(s.regions, func(r *regionState) bool { return r.ID == region })
	if at < 0 {
		return Explanation{}, false
	}
	e := explainer{scheduler: s, r: s.regions[at]}
	e.activity()
	e.pressure()
	e.replicas()
	e.leadership()
	e.boundaries(at)
	x := Explanation{Bytes: e.r.bytes, Load: e.r.load, Reasons: e.reasons}
	if leader := e.r.reportedLeader(); leader != nil {
		x.Leader = leader.id
	}
	return x, true
}

type explainer struct {
	*scheduler
	r       *regionState
	reasons []string
}

func (e *explainer) add(format string, args ...any) {
	e.reasons = append(e.reasons, fmt.Sprintf(format, args...))
}

func (e *explainer) name(st *storeState) string {
	if m, _ := e.dir.Cluster.Member(st.id); m.Name != "" {
		return m.Name
	}
	return st.id.String()
}

func (e *explainer) until(t time.Duration) time.Duration { return (t - e.now).Round(time.Second) }

func (e *explainer) describe(o *Operator) string {
	if o.to == nil {
		return fmt.Sprintf("%v (%s)", o.Kind, o.Reason)
	}
	return fmt.Sprintf("%v from %s to %s (%s)", o.Kind, e.name(o.from), e.name(o.to), o.Reason)
}

func (e *explainer) activity() {
	r := e.r
	if e.paused() {
		e.add("the scheduler is paused")
	}
	if o := r.last; o != nil {
		e.add("last operator, %v ago: %s: %s", -e.until(o.Began), e.describe(o), o.Result)
	}
	switch {
	case r.operator != nil:
		e.add("running: %s", e.describe(r.operator))
	case !r.regular:
		e.add("a requested move, merge, drain or membership change comes first")
	case r.leader == nil && !r.hasLiveQuorum():
		e.add("no store reports that it leads the region; nothing can change without a quorum")
	case r.leader == nil:
		e.add("no store has reported yet that it leads the region; changes wait for that")
	case !e.measured(r) || !e.settled():
		e.add("balancing waits for the statistics of %d region(s)", e.unsettled)
	}
	switch {
	case e.now >= r.heldUntil:
	case r.last != nil && r.last.Result == resultRefused:
		e.add("its leader refused the last move; not balanced for another %v", e.until(r.heldUntil))
	default:
		e.add("placed manually; not balanced for another %v", e.until(r.heldUntil))
	}
}

func (e *explainer) pressure() {
	if !e.pressed {
		e.add("requests put no store under pressure, so load moves nothing")
		return
	}
	for _, st := range e.usableStores() {
		if st.pressure.on {
			limit, share := st.pressure.limit()
			e.add("%s is under pressure: its %v is %.0f%% busy", e.name(st), limit, 100*share)
		}
	}
}

func (e *explainer) replicas() {
	r := e.r
	for _, st := range r.voters {
		switch {
		case st.lost:
			e.add("%s is lost; its replica is replaced as soon as another store can take it", e.name(st))
		case !st.alive && e.policy.RepairAfter == 0:
			e.add("%s is down, and repair is turned off", e.name(st))
		case !st.alive:
			e.add("%s is down; repair begins in %v", e.name(st), e.until(st.aliveAt+e.policy.RepairAfter))
		case st.overfull():
			e.add("the disk or quota of %s is %.0f%% full", e.name(st), 100*st.usedShare())
		}
	}
	if st := e.crowded(r); st != nil {
		others := r.crowding(st, st)
		e.add("%d replicas are in zone %q; one moves if a zone with at most %d has room", others+1, st.zoneName, others-1+boolToInt(st.inMinorZone))
	}
	if i := slices.IndexFunc(e.stores, func(st *storeState) bool { return st.inMinorZone }); i >= 0 {
		e.add("of the two zones, %q gets the minority of every group's voters", e.stores[i].zoneName)
	}
	if cause := e.balancingWaitsFor(); cause != "" {
		e.add("the balancing of replicas waits for %s", cause)
	}
	switch {
	case !slices.ContainsFunc(e.stores, func(st *storeState) bool { return st.staying && !slices.Contains(r.voters, st) }):
		e.add("every store has a replica")
	case e.warmingUp():
		e.add("the scheduler has just started, and waits for the stores' statistics")
	case e.score.target(r, nil, diskAccepts) == nil:
		e.add("the other stores are down, stalled, or over %.0f%% full", 100*diskAccepts)
	default:
		e.balanceOf(replicaDimensions)
	}
}

func (e *explainer) leadership() {
	for _, st := range e.usableStores() {
		if st.standing.isLastChoice(e.now) {
			e.add("%s %s, so it is a last choice and gets no leaders", e.name(st), DescribeLastChoice(st.standing.lastChoice))
		}
	}
	if e.score.colocated {
		e.add("leaders stay with the PD leader while every store holds every region; --region-leaders=apart spreads them")
		return
	}
	for _, st := range e.usableStores() {
		if c := st.clients; c.room < 1 {
			e.add("%s has had more than its part of the clients (now %.0f requests/s), so it gets %.0f%% of a normal share of load", e.name(st), c.rate, 100*c.room)
		}
	}
	for _, st := range e.r.voters {
		if e.r.leader != nil && st != e.r.leader && st.fresh && st.tooBusyFor(e.r.leader) {
			e.add("%s is saturated, so balancing gives it no leaders of a less busy store", e.name(st))
		}
	}
	e.balanceOf(leaderDimensions)
}

func (e *explainer) balanceOf(ds dimensions) {
	for _, d := range ds {
		stores := e.score.ranked(d)
		if len(stores) == 0 {
			return
		}
		if d.isLoad() && !e.pressed {
			continue
		}
		low, high := stores[0], stores[len(stores)-1]
		verdict := "no permitted change would even it out"
		switch {
		case slices.ContainsFunc(e.ops.running, func(o *Operator) bool { return o.Reason == d.String() }):
			verdict = "being balanced"
		case max(e.score.deviation(high, d), math.Abs(e.score.deviation(low, d))) <= startBand:
			verdict = "within tolerance"
		case e.paused() || e.score.balance[d].ticks < sustainTicks || !e.settled() || len(e.ops.running) > 0:
			verdict = "waiting"
		}
		e.add("%v: deviation from %s on %s to %s on %s; %s", d, signedPercent(e.score.deviation(low, d)), e.name(low), signedPercent(e.score.deviation(high, d)), e.name(high), verdict)
	}
}

func signedPercent(share float64) string {
	percent := math.RoundToEven(100 * share)
	if percent == 0 {
		return "0%"
	}
	return fmt.Sprintf("%+.0f%%", percent)
}

func (e *explainer) boundaries(at int) {
	r := e.r
	for _, f := range e.splits.attempts[r].failed {
		if e.splits.recent(f) && f.key != nil {
			e.add("not split because of %s: %q", f.reason, f.key)
		} else if e.splits.recent(f) && f.extraWork > 0 {
			e.add("not split because of %s: a split would add %.0f%% to its work, and gain at most %.0f%%", f.reason, 100*f.extraWork, 100*f.gain)
		} else if e.splits.recent(f) {
			e.add("not split because of %s", f.reason)
		}
	}
	if e.splits.outgrowsMove(r) {
		e.add("far above its size limit, so it is split although it is being moved")
	}
	if at == 0 {
		return
	}
	left := e.regions[at-1]
	switch rested := max(e.merges.changedAt[left], e.merges.changedAt[r]) + e.policy.Rest; {
	case !r.AutoSplit:
		e.add("not merged with region %d: the boundary was set manually or at cluster version 1", left.ID)
	case float64(left.bytes+r.bytes) >= e.policy.mergeBytes():
		e.add("not merged with region %d: together they exceed %.0f bytes", left.ID, e.policy.mergeBytes())
	case !left.counted || !r.counted:
		e.add("not merged with region %d: their leaders have not reported both key counts yet", left.ID)
	case float64(left.keys+r.keys) >= e.policy.mergeKeys():
		e.add("not merged with region %d: together they exceed %.0f keys", left.ID, e.policy.mergeKeys())
	case mergeCopies(left, r) >= e.policy.mergeCopyBytes():
		e.add("not merged with region %d: moving to its stores would copy %.0f bytes, and the limit is %.0f", left.ID, mergeCopies(left, r), e.policy.mergeCopyBytes())
	case rested == e.now+e.policy.Rest:
		e.add("not merged with region %d: one of them is in use or has just changed", left.ID)
	case e.now < rested:
		e.add("merged with region %d if both stay cold and unchanged for another %v", left.ID, e.until(rested))
	}
}
