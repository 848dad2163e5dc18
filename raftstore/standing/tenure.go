package standing

import "slices"

// Heartbeats are small and have a connection of their own, so Raft keeps a leader whose entries do not arrive. Such a
// leader cannot transfer its leadership either, because no follower has its whole log. It steps down instead (B17).
//
// A late commit alone is no reason: under overload or with slow disks, the next leader would fare no better.

// Times, in election timeouts.
const (
	// lateTimeouts is how long an entry waits for its commit before the leader looks for a cause.
	lateTimeouts = 1
	// blockedTimeouts is how long it waits on blocked paths at first. The transport needs the last two to be sure of them.
	blockedTimeouts = 3
	// stepDownDoublingsMax bounds that wait, which doubles with each step-down. It reaches three minutes at the default
	// timeout, in which the largest entry crosses a link of 100 kbit/s.
	stepDownDoublingsMax = 6
	// forgetTimeouts without a step-down restore the first wait. They are the default Config.Rest.
	forgetTimeouts = 600
	// abstainTimeouts leave the other voters time for an election and a split vote, of up to two timeouts each.
	abstainTimeouts = 4
	// resignedTimeouts is for how long after a step-down a replica abstains. By then the successor's log is longer.
	resignedTimeouts = 10
)

// Log is a replica's state at a tick.
type Log struct {
	Leading, HasLeader bool
	Committed, Last    uint64
}

// Yield is what a leader whose entries are late does.
type Yield uint8

// The decisions.
const (
	Stay               Yield = iota
	StepDownBlocked          // its entries reach no quorum, although its heartbeats do
	StepDownLastChoice       // a normal voter would do better
)

// Tenure is what a replica has seen of its own ability to lead. The counts are ticks.
type Tenure struct {
	ElectionTicks int

	awaited uint64 // an index that the leader had appended, and has not committed
	waited  int    // for that commit
	excused int    // of those ticks, in which no other leader would have committed either
	blocked bool   // at some time meanwhile; each new connection passes a ping before it is stuck too

	doublings     int
	sinceStepDown int
	leaderless    int
}

// Tick reports whether the replica leads and its entries are late. The caller must then ask Yield.
func (t *Tenure) Tick(log Log, ticks int) (late bool) {
	t.sinceStepDown += ticks
	if t.sinceStepDown > forgetTimeouts*t.ElectionTicks {
		t.doublings = 0
	}
	t.leaderless += ticks
	if log.HasLeader {
		t.leaderless = 0
	}
	switch {
	case !log.Leading:
		t.awaited, t.waited, t.excused, t.blocked = 0, 0, 0, false
	case log.Committed >= t.awaited:
		t.awaited, t.waited, t.excused, t.blocked = log.Last, 0, 0, false
	default:
		t.waited += ticks
	}
	return t.waited >= lateTimeouts*t.ElectionTicks
}

// Yield decides for a leader whose entries are late. The caller must carry out a step-down.
func (t *Tenure) Yield(voters Voters, lastChoice bool) Yield {
	if !voters.othersCanElect() {
		t.excused = t.waited
		return Stay
	}
	if voters.WaitsForCopy() {
		t.excused = t.waited
	}
	live := voters.quorum(func(Voter) bool { return true })
	t.blocked = t.blocked || live && !voters.quorum(func(v Voter) bool { return !v.Blocked })
	decision := Stay
	switch {
	case t.blocked && t.waited >= blockedTimeouts*t.ElectionTicks<<t.doublings:
		decision = StepDownBlocked
	case lastChoice && t.waited-t.excused >= lateTimeouts*t.ElectionTicks<<t.doublings && t.hasHeir(voters):
		decision = StepDownLastChoice
	default:
		return Stay
	}
	*t = Tenure{ElectionTicks: t.ElectionTicks, doublings: min(t.doublings+1, stepDownDoublingsMax)}
	return decision
}

func (t *Tenure) hasHeir(voters Voters) bool {
	return slices.ContainsFunc(voters, func(v Voter) bool { return !v.Local && v.Standing == Normal && !v.NeedsCopy })
}

// Abstains reports whether the replica leaves an election to the others, because it has just stepped down and its longer
// log would win again. It does so only for a while, since the others may fail to elect anybody.
func (t *Tenure) Abstains(voters Voters) bool {
	if t.leaderless >= abstainTimeouts*t.ElectionTicks {
		return false
	}
	steppedDown := t.doublings > 0 && t.sinceStepDown < resignedTimeouts*t.ElectionTicks
	return steppedDown && voters.othersCanElect()
}
