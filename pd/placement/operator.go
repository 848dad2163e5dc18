package placement

import (
	"fmt"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// OperatorKind says what an Operator does.
type OperatorKind int

// The kinds of operators.
const (
	MoveReplica OperatorKind = iota
	TransferLeader
	SplitRegion
	MergeRegions
	numOperatorKinds
)

func (k OperatorKind) String() string { return [...]string{"move", "transfer", "split", "merge"}[k] }

// ResultDone is the Result of an operator that succeeded.
const ResultDone = "done"

const (
	resultOverridden = "canceled by a manual request"
	resultTimeout    = "timed out"
	resultStalled    = "the learner made no progress"
	resultRefused    = "the leader kept its voters"

	// historyMax is how many finished operators are remembered.
	historyMax = 64
)

// Operator is one change that the scheduler has decided on.
type Operator struct {
	Kind  OperatorKind
	Group raftid.GroupID
	// From and To are the stores of a move or transfer. A split is carried out by From.
	From, To raftid.StoreID
	Right    raftid.GroupID // the other region of a merge
	Reason   string
	Began    time.Duration
	Result   string // empty while it runs
	// HeldUp says why the leader does not give a vote to a move's complete copy, if it has said so.
	HeldUp string

	region    *regionState
	from, to  *storeState
	sender    *storeState // of a move's copy, as of this tick; nil if the region has no leader
	beganTick int
	// refusedTicks counts the ticks in which the target of a move was ready to vote, and no comparison explained why
	// it did not. refusedAt is the last of them.
	refusedTicks, refusedAt int
	// stalledTicks counts the ticks in which the target of a move had no replica, or its region no leader.
	stalledTicks int
	loadParts    int  // of a split; zero for one by size
	byKeys       bool // instead of by size
	responded    bool // the store has split at all its keys
	// fewestStores is the smallest number of usable stores for which a split by load was requested.
	fewestStores int
}

// String prints the operator in one stable line.
func (o *Operator) String() string {
	s := fmt.Sprintf("%v r%d", o.Kind, o.Group)
	if o.To != 0 {
		s += fmt.Sprintf(" from %s to %s", o.From, o.To)
	} else if o.Right != 0 {
		s += fmt.Sprintf(" with r%d", o.Right)
	}
	return s + " (" + o.Reason + ")"
}

// operators holds the running operators and the budgets that they use.
type operators struct {
	*statistics
	running  []*Operator
	finished []Operator // the last historyMax
	started  uint64
	busyTick int                   // when an operator last succeeded
	count    [numOperatorKinds]int // of running
	round    *Round                // collects the requests of the current tick
}

func (ops *operators) start(r *regionState, o Operator) {
	o.region, o.Group, o.Began, o.beganTick = r, r.ID, ops.now, ops.tick
	if o.from != nil {
		o.From = o.from.id
	}
	if o.to != nil {
		o.To = o.to.id
	}
	r.operator, ops.running = &o, append(ops.running, &o)
	ops.started++
	ops.charge(&o)
	o.chargeCopy()
}

// chargeAll charges the running operators anew, after statistics.tally.
func (ops *operators) chargeAll() {
	clear(ops.count[:])
	for _, o := range ops.running {
		ops.charge(o)
	}
	for _, o := range ops.round.Finished {
		if o.Kind == MoveReplica && o.Result == ResultDone {
			o.to.diskIncoming += float64(o.region.bytes) // the store's report is older than the directory
		}
	}
}

// chargeCopies takes the running moves that match from the budgets of copies.
func (ops *operators) chargeCopies(match func(*Operator) bool) {
	for _, o := range ops.running {
		if match(o) {
			o.chargeCopy()
		}
	}
}

// chargeCopy takes a move from the budgets of copies. It follows charge.
func (o *Operator) chargeCopy() {
	if o.Kind != MoveReplica {
		return
	}
	o.to.receiving += o.region.copyWeight()
	if o.sender != nil {
		o.sender.sending += o.region.copyWeight()
	}
}

// charge takes an operator from the budgets other than those of copies, and counts its effect as if it were done.
func (ops *operators) charge(o *Operator) {
	ops.count[o.Kind]++
	switch r := o.region; o.Kind {
	case MoveReplica:
		o.sender = r.leader
		o.from.diskOutgoing += float64(r.bytes)
		o.to.diskIncoming += float64(r.bytes)
		if i := slices.Index(r.voters, o.from); i >= 0 {
			r.voters[i] = o.to
			o.from.held.add(&r.amounts, replicaDimensions, -1)
			o.to.held.add(&r.amounts, replicaDimensions, 1)
		}
		if r.leader == o.from {
			r.setLeader(o.to)
		}
	case TransferLeader:
		o.from.transfersAway++
		r.setLeader(o.to)
	case SplitRegion:
		o.from.splitting++
		ops.unsettled++
	}
}

func (r *regionState) setLeader(to *storeState) {
	if r.leader != nil {
		r.leader.held.add(&r.amounts, leaderDimensions, -1)
	}
	r.leader = to
	to.held.add(&r.amounts, leaderDimensions, 1)
}

// review ends the operators that are done or cannot finish, and lists them in the round.
func (ops *operators) review() {
	ops.running = slices.DeleteFunc(ops.running, func(o *Operator) bool {
		if o.Result == "" {
			o.Result = ops.result(o)
		}
		if o.Result == "" {
			return false
		}
		if o.Result == ResultDone {
			ops.busyTick = ops.tick
		}
		switch r := o.region; {
		case o.Result == resultRefused: // another copy would be refused too
			r.heldUntil = ops.now + ops.policy.Rest
		case o.Kind == TransferLeader:
			r.transferAfter = ops.tick + transferTicks
		}
		o.region.operator, o.region.last = nil, o
		ops.round.Finished = append(ops.round.Finished, *o)
		return true
	})
	ops.finished = append(ops.finished, ops.round.Finished...)
	ops.finished = ops.finished[max(0, len(ops.finished)-historyMax):]
}

// result returns how an operator has ended, or "" if it goes on.
func (ops *operators) result(o *Operator) string {
	r, age := o.region, ops.tick-o.beganTick
	gone, requested := !ops.listed(r), r.requestedTick == ops.tick
	switch {
	case o.Kind == MergeRegions && gone, o.Kind == TransferLeader && r.leader == o.to:
		return ResultDone
	case o.Kind == SplitRegion && r.spanTick > o.beganTick:
		// The store splits at one key after another. A transfer or a move meanwhile would end that halfway.
		if o.responded || o.loadParts <= 2 || ops.tick-r.spanTick >= nextKeyTicks {
			return ResultDone
		}
	case o.Kind == MergeRegions:
		if !requested && age >= staleTicks {
			return "the merge was refused or canceled"
		}
	case gone || requested:
		return resultOverridden
	case o.Kind == MoveReplica:
		return moveResult(o)
	case o.Kind == TransferLeader && age >= transferTicks, o.Kind == SplitRegion && age >= splitTicks:
		return resultTimeout
	}
	return ""
}

// moveResult is result for a move. Once the operator has ended, the planner completes a joint configuration and
// removes whichever replica is a learner.
func moveResult(o *Operator) string {
	_, remains := o.region.PeerOn(o.From)
	target, added := o.region.PeerOn(o.To)
	if !added || o.region.leader == nil {
		o.stalledTicks++
	}
	switch votes := added && target.Role != pdpb.Learner; {
	case votes && !remains:
		return ResultDone
	case !remains || votes && o.region.HasRole(o.From, pdpb.Voter):
		return "the region's replicas changed"
	case !o.to.alive || !o.to.staying:
		return "the target store is unavailable"
	case o.stalledTicks >= stallTicks:
		return resultTimeout
	case !votes && o.from.alive && o.refusedTicks >= stallTicks:
		return resultRefused // as while the replicas differ; other regions need the move's budget
	}
	return ""
}

// noteCopied records that a learner is ready to vote. The scheduler may be nil. A comparison can wait for minutes
// behind those of other moves, so it stops the move's clock. It does not reset it, because replicas that differ are
// compared again and again.
func (s *scheduler) noteCopied(store raftid.StoreID, report *pdpb.GroupReport) {
	if s == nil {
		return
	}
	o := s.region(report.Group).operator
	if o == nil || o.Kind != MoveReplica || o.To != store {
		return
	}
	o.HeldUp = heldUp(report)
	if !report.Comparing && o.refusedAt != s.tick {
		o.refusedTicks, o.refusedAt = o.refusedTicks+1, s.tick
	}
}

// requestTransfers repeats the requests of unfinished transfers.
func (ops *operators) requestTransfers() {
	for _, o := range ops.running {
		if to, ok := o.region.PeerOn(o.To); ok && o.Kind == TransferLeader {
			ops.round.Steps = append(ops.round.Steps, Step{Group: o.Group, Leader: o.From, TransferTo: to.Replica, Optional: true})
		}
	}
}

// move starts a move, unless there is no target or its budget is used up.
func (ops *operators) move(r *regionState, from, to *storeState, reason string) {
	if to == nil || to.receiving >= copiesPerStore {
		return
	}
	if r != &ops.pd {
		from.addShared(r.voters, from, -1)
		to.addShared(r.voters, from, 1)
	}
	ops.start(r, Operator{Kind: MoveReplica, from: from, to: to, Reason: reason})
}

func (ops *operators) canTransfer(r *regionState) bool {
	return r.free() && ops.now >= r.heldUntil && ops.tick >= r.transferAfter &&
		r.leader.transfersAway < transfersPerStore && ops.count[TransferLeader] < transfersMax
}

func (ops *operators) transfer(r *regionState, to *storeState, reason string) {
	ops.start(r, Operator{Kind: TransferLeader, from: r.leader, to: to, Reason: reason})
}
