package raftstore

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"braid/raftstore/raftid"
)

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
	// doublingsMax bounds that wait, which doubles with each step-down. It reaches three minutes at the default timeout,
	// in which the largest entry crosses a link of 100 kbit/s.
	doublingsMax = 6
	// forgetTimeouts without a step-down restore the first wait.
	forgetTimeouts = 600
	// abstainTimeouts leave the other voters time for an election and a split vote, of up to two timeouts each.
	abstainTimeouts = 4
	// resignedTimeouts is for how long a replica abstains after a step-down. By then its store knows that it is unfit.
	resignedTimeouts = 10
)

// fitness is what a replica has seen of its own ability to lead. The counts are ticks.
type fitness struct {
	awaited uint64 // an index that the leader had appended, and has not committed
	waited  int    // for that commit
	blocked bool   // at some time meanwhile; each new connection passes a ping before it is stuck too

	doublings   int
	sinceResign int
	leaderless  int

	endedTerm uint64 // whose leader has told this replica that it has stepped down
}

// tick makes a leader step down whose entries are late for a reason of its own.
func (f *fitness) tick(g *Group, ticks int) {
	if ticks == 0 {
		return
	}
	g.drain()
	f.sinceResign += ticks
	if f.sinceResign > forgetTimeouts*g.cfg.ElectionTicks {
		f.doublings = 0
	}
	f.leaderless += ticks
	if g.lead != raft.None {
		f.leaderless = 0
	}
	switch {
	case g.state != raft.StateLeader:
		f.awaited, f.waited, f.blocked = 0, 0, false
	case g.committed >= f.awaited:
		f.awaited, f.waited, f.blocked = g.last, 0, false
	default:
		f.waited += ticks
	}
	if f.waited < lateTimeouts*g.cfg.ElectionTicks || isQuorum(g.conf, map[uint64]bool{uint64(g.cfg.Replica): true}) {
		return
	}
	f.blocked = f.blocked || blockedFromQuorum(g) // asked early, so that the transport tests the paths meanwhile
	switch {
	case f.blocked && f.waited >= blockedTimeouts*g.cfg.ElectionTicks<<f.doublings:
		f.resign(g, true)
	case storeUnfit(g) && f.waited >= lateTimeouts*g.cfg.ElectionTicks<<f.doublings:
		f.resign(g, false)
	}
}

// resign ends the leadership without a new term. Raft has no call for that, but does it when a whole election timeout
// passes without a response.
func (f *fitness) resign(g *Group, blocked bool) {
	if g.cfg.SteppedDown != nil {
		g.cfg.SteppedDown(blocked)
	}
	*f = fitness{doublings: min(f.doublings+1, doublingsMax)}
	for _, to := range g.peers {
		g.out.Controls = append(g.out.Controls, Control{Kind: ControlResigned, From: g.cfg.Replica, To: to, Term: g.term})
	}
	sent := len(g.out.Messages)
	for i := 0; i < 2*g.cfg.ElectionTicks && g.state == raft.StateLeader; i++ {
		g.rn.Tick()
		g.drain()
	}
	if g.state == raft.StateLeader {
		panic("raftstore: a leader has not stepped down after two election timeouts without a response")
	}
	heartbeat := func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgHeartbeat }
	g.out.Messages = append(g.out.Messages[:sent], slices.DeleteFunc(g.out.Messages[sent:], heartbeat)...)
}

// takeResignation begins an election at once. A follower of an older release waits for its timeout instead.
func (f *fitness) takeResignation(g *Group, c *Control) {
	g.drain()
	if c.Term != g.term || g.lead != uint64(c.From) {
		return
	}
	f.endedTerm = c.Term
	g.wake()
	g.heir.begin(g, c.From)
}

// outdated reports whether a message is from a leader that has stepped down since. On a narrow link such appends go on
// arriving for seconds, and each would postpone the election.
func (f *fitness) outdated(m *raftpb.Message) bool {
	return f.endedTerm != 0 && m.GetTerm() == f.endedTerm && (m.GetType() == raftpb.MsgApp || m.GetType() == raftpb.MsgHeartbeat)
}

// abstains reports whether the replica leaves an election to the others. It does so only for a while, because it may be
// the only one with the whole log.
func (f *fitness) abstains(g *Group) bool {
	resigned := f.doublings > 0 && f.sinceResign < resignedTimeouts*g.cfg.ElectionTicks
	return f.leaderless < abstainTimeouts*g.cfg.ElectionTicks && (resigned || storeUnfit(g))
}

func storeUnfit(g *Group) bool { return g.cfg.Unfit != nil && g.cfg.Unfit() }

// blockedFromQuorum reports whether this replica's entries cannot reach a quorum, although its heartbeats can.
func blockedFromQuorum(g *Group) bool {
	if g.cfg.Blocked == nil {
		return false
	}
	live, reached := map[uint64]bool{}, map[uint64]bool{}
	for _, id := range slices.Concat(g.conf.GetVoters(), g.conf.GetVotersOutgoing()) {
		replica := raftid.ReplicaID(id)
		store, known := g.StoreOf(replica)
		local := replica == g.cfg.Replica
		live[id] = local || !g.isDown(replica)
		reached[id] = local || live[id] && !(known && g.cfg.Blocked(store))
	}
	return isQuorum(g.conf, live) && !isQuorum(g.conf, reached)
}

func isQuorum(conf *raftpb.ConfState, voters map[uint64]bool) bool {
	return hasMajority(conf.GetVoters(), voters) && hasMajority(conf.GetVotersOutgoing(), voters)
}

func (s *Store) steppedDown(group raftid.GroupID, blocked bool) {
	cause := "this member is unfit to lead"
	if blocked {
		cause = "data does not reach a quorum, although heartbeats do"
		s.stats.stepDowns.Add(1)
	}
	s.log.Warn("leader cannot commit its entries and steps down", zap.Uint64("group", uint64(group)), zap.String("cause", cause))
}
