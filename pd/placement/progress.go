package placement

import (
	"slices"
	"time"

	"braid/internal/background"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

const (
	// rateTicks is the period over which the rate of copying is measured. It has several copies of large regions.
	rateTicks = 60
	// pauseTicks without a copy end a run of copies. Balancing pauses for less while it waits for a split.
	pauseTicks = 30
)

// Backlog is the replicas that remain to be copied. Those that balancing has yet to choose are estimated.
type Backlog struct{ Copies, Bytes uint64 }

// Progress describes the copying of region replicas, for any reason. Sizes are those of regions on disk, and a copy
// counts once it is complete.
type Progress struct {
	Left Backlog
	// Nonvoting is the number of replicas that have been copied and have yet to become voters, mostly because the
	// replicas of their regions are being compared.
	Nonvoting int
	// Copied is the bytes since this run of copies began, or since the placement group elected its leader.
	Copied         uint64
	BytesPerSecond float64
	TimeLeft       time.Duration // zero if unknown
	// HeldBack is set while a store slows its background work down for its clients.
	HeldBack background.Cause
	// Balanced is set if nothing is left, all stores are up, and they are within the tolerance of their shares.
	Balanced bool
	// EmptyStores is set with Balanced. It counts the stores that have no replica because there is so little data.
	EmptyStores int
}

type copyID struct {
	group raftid.GroupID
	store raftid.StoreID
}

// copyTotals are sums of finished copies. work includes the fixed cost of each, so that empty regions have a rate too.
// promoted is the work of those that have become voters.
type copyTotals struct{ bytes, work, promoted float64 }

// copyLedger follows the copies that the planner's goals need.
type copyLedger struct {
	pending    map[copyID]bool // as of the last round
	promotions map[copyID]bool // the replicas that had yet to become voters in that round, whether copied or not
	blocked    bool            // a group had no store for a replica in that round
	done       copyTotals      // in this run
	history    []copyTotals    // done at each of the run's last rateTicks
	idle       int             // consecutive ticks without a pending copy or promotion
}

// trackCopies carries the copies that a region's goal still needs into this round.
func (p *planner) trackCopies(g *pdpb.Descriptor, o *goal) {
	s := p.scheduler
	if s == nil || g.ID == raftid.PDGroup {
		return
	}
	report := p.memory.reports[g.ID]
	for _, store := range slices.Concat(o.voters, o.learners) {
		id, progress := copyID{g.ID, store}, report.Peer(store)
		peer, present := g.PeerOn(store)
		switch complete := present && (peer.Role != pdpb.Learner || progress.Copy); {
		case complete && s.copies.pending[id]:
			r := s.region(g.ID)
			s.copies.done.bytes += float64(r.bytes)
			s.copies.done.work += copyWork(Backlog{1, r.bytes})
		case complete:
		case !present || s.copies.pending[id] || progress.SnapshotBytes > 0: // a learner that merely lags needs no copy
			p.pending[id] = true
		}
	}
	for _, store := range o.voters {
		id := copyID{g.ID, store}
		if peer, present := g.PeerOn(store); !present || peer.Role == pdpb.Learner {
			p.promotions[id] = true
		} else if s.copies.promotions[id] {
			s.copies.done.promoted += copyWork(Backlog{1, s.region(g.ID).bytes})
		}
	}
}

// endRound replaces the pending copies and promotions by those of a round.
func (l *copyLedger) endRound(pending, promotions map[copyID]bool, waits []Wait) {
	l.pending, l.promotions = pending, promotions
	l.blocked = slices.ContainsFunc(waits, func(w Wait) bool { return w.Reason == WaitNoStore })
}

// tick takes a sample for the rate, or ends the run.
func (l *copyLedger) tick() {
	l.idle++
	if len(l.pending)+len(l.promotions) > 0 {
		l.idle = 0
	}
	if l.idle >= pauseTicks {
		l.done = copyTotals{}
	}
	if l.idle > 0 && l.done == (copyTotals{}) {
		l.history = nil
		return
	}
	l.history = append(l.history[max(0, len(l.history)-rateTicks):], l.done)
}

// copyWork expresses copies in bytes, with a small one as the share of the budget that it takes at least.
func copyWork(b Backlog) float64 {
	return float64(b.Bytes) + float64(b.Copies)*copyWeightMin*fullCopyBytes
}

// progress also returns what each store has yet to receive. A repair that has not chosen its target is in no store's.
func (s *scheduler) progress() (Progress, map[raftid.StoreID]Backlog) {
	p, byStore := Progress{Copied: uint64(s.copies.done.bytes)}, map[raftid.StoreID]Backlog{}
	add := func(store raftid.StoreID, b Backlog) {
		byStore[store] = Backlog{byStore[store].Copies + b.Copies, byStore[store].Bytes + b.Bytes}
		p.Left = Backlog{p.Left.Copies + b.Copies, p.Left.Bytes + b.Bytes}
	}
	backlogOf := func(id copyID) Backlog {
		if r := s.regionByID[id.group]; r != nil {
			return Backlog{1, r.bytes}
		}
		return Backlog{Copies: 1}
	}
	for id := range s.copies.pending {
		add(id.store, backlogOf(id))
	}
	var nonvotingWork float64
	for id := range s.copies.promotions {
		if !s.copies.pending[id] {
			p.Nonvoting++
			nonvotingWork += copyWork(backlogOf(id))
		}
	}
	var all Backlog
	for _, r := range s.regions {
		for _, st := range r.voters {
			all = Backlog{all.Copies + 1, all.Bytes + r.bytes}
			if st.lost && s.repairs.waiting[r] {
				add(0, Backlog{1, r.bytes})
			}
		}
	}
	// While a repair or a drain fills the emptiest stores, their shortfall would count twice.
	if s.ops.count[MoveReplica] > 0 && p.Left.Copies <= uint64(s.ops.count[MoveReplica]) {
		for _, st := range s.usableStores() {
			part := s.shortfall(st)
			add(st.id, Backlog{uint64(part * float64(all.Copies)), uint64(part * float64(all.Bytes))})
		}
	}
	finished := p.Left.Copies == 0 && p.Nonvoting == 0
	if n := len(s.copies.history); n > 1 && !finished {
		first, last := s.copies.history[0], s.copies.history[n-1]
		period := time.Duration(n-1) * s.policy.Interval
		p.BytesPerSecond = (last.bytes - first.bytes) / period.Seconds()
		left, done := copyWork(p.Left), last.work-first.work
		if p.Nonvoting > 0 { // comparisons can be slower than copies, and then set the pace
			left, done = left+nonvotingWork, last.promoted-first.promoted
		}
		if done > 0 {
			p.TimeLeft = time.Duration(float64(period) * left / done)
		}
	}
	for _, st := range s.stores {
		if st.fresh && !finished {
			p.HeldBack = p.HeldBack.Worse(st.heldBack)
		}
	}
	p.Balanced = finished && s.atRest()
	for _, st := range s.usableStores() {
		p.EmptyStores += boolToInt(p.Balanced && len(st.regions) == 0 && s.score.deviation(st, replicaBytes) >= -startBand)
	}
	return p, byStore
}

// shortfall returns the part of all replicas that balancing has yet to move to a store.
func (s *scheduler) shortfall(st *storeState) (part float64) {
	if s.paused() || st.fullness(0) >= diskAccepts {
		return 0
	}
	for _, d := range replicaDimensions {
		missing := (-s.score.deviation(st, d) - stopBand) * s.score.balance[d].scale
		if !s.score.balance[d].active || missing <= 0 {
			continue
		}
		var total float64
		for _, other := range s.stores {
			total += other.held[d]
		}
		part = max(part, missing/total)
	}
	return part
}

// atRest reports whether the scheduler knows that no replica should move.
func (s *scheduler) atRest() bool {
	if !s.settled() || s.copies.blocked || s.ops.count[MoveReplica] > 0 {
		return false
	}
	return !slices.ContainsFunc(s.stores, func(st *storeState) bool {
		outside := func(d dimension) bool {
			if d.isLoad() && !s.pressed {
				return false
			}
			// Even shares may be out of reach, as when all regions are both large and busy.
			constrained := s.score.skew.on || d == replicaBytes && s.score.balance[replicaLoad].scale > s.policy.noiseLoad()
			exhausted := constrained && s.score.balance[d].ticks >= sustainTicks && !s.score.balance[d].active
			return max(s.score.deviation(st, d), -s.score.deviation(st, d)) > startBand && !exhausted
		}
		return !st.fresh || st.staying && slices.ContainsFunc(replicaDimensions[:], outside)
	})
}
