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

func (s *scheduler) start(r *regionState, o Operator) {
	o.region, o.Group, o.Began, o.beganTick = r, r.ID, s.now, s.tick
	if o.from != nil {
		o.From = o.from.id
	}
	if o.to != nil {
		o.To = o.to.id
	}
	r.operator, s.running = &o, append(s.running, &o)
	s.started++
	s.charge(&o)
	o.chargeCopy()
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
func (s *scheduler) charge(o *Operator) {
	s.count[o.Kind]++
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
		s.unsettled++
	}
}

func (r *regionState) setLeader(to *storeState) {
	if r.leader != nil {
		r.leader.held.add(&r.amounts, leaderDimensions, -1)
	}
	r.leader = to
	to.held.add(&r.amounts, leaderDimensions, 1)
}

// reviewOperators ends the operators that are done or cannot finish.
func (s *scheduler) reviewOperators() {
	s.running = slices.DeleteFunc(s.running, func(o *Operator) bool {
		if o.Result == "" {
			o.Result = s.result(o)
		}
		if o.Result == "" {
			return false
		}
		if o.Result == ResultDone {
			s.busyTick = s.tick
		}
		switch r := o.region; {
		case o.Kind == MoveReplica && o.Result == ResultDone:
			r.left, r.leftAt, r.changedAt = o.from, s.now, s.now
		case o.Result == resultRefused: // another copy would be refused too
			r.heldUntil = s.now + s.policy.Rest
		case o.Kind == MergeRegions && o.Result == ResultDone:
			s.inheritRest(r)
		case o.Kind == TransferLeader:
			r.transferAfter = s.tick + transferTicks
		}
		o.region.operator, o.region.last = nil, o
		s.round.Finished = append(s.round.Finished, *o)
		return true
	})
	s.finished = append(s.finished, s.round.Finished...)
	s.finished = s.finished[max(0, len(s.finished)-historyMax):]
}

// result returns how an operator has ended, or "" if it goes on.
func (s *scheduler) result(o *Operator) string {
	r, age := o.region, s.tick-o.beganTick
	gone, requested := r.listedTick != s.tick, r.requestedTick == s.tick
	switch {
	case o.Kind == MergeRegions && gone, o.Kind == TransferLeader && r.leader == o.to:
		return ResultDone
	case o.Kind == SplitRegion && r.spanTick > o.beganTick:
		// The store splits at one key after another. A transfer or a move meanwhile would end that halfway.
		if o.responded || o.loadParts <= 2 || s.tick-r.spanTick >= nextKeyTicks {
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

// requestOperators repeats the requests of unfinished transfers and splits.
func (s *scheduler) requestOperators() {
	for _, o := range s.running {
		if o.Kind == SplitRegion && o.region.spanTick <= o.beganTick {
			s.requestSplit(o)
		} else if to, ok := o.region.PeerOn(o.To); ok && o.Kind == TransferLeader {
			s.round.Steps = append(s.round.Steps, Step{Group: o.Group, Leader: o.From, TransferTo: to.Replica, Optional: true})
		}
	}
}
