package raftstore

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/raftstore/standing"
)

// Standings is a store's view of all stores, including itself.
type Standings interface {
	Standing(raftid.StoreID) standing.Standing
	// LocalIsLastChoice reports whether this store is a last choice for leadership, even while its standing is worse.
	LocalIsLastChoice() bool
}

// leadership gives a replica's facts to package standing, and carries out its step-downs (B17).
type leadership struct {
	tenure    standing.Tenure
	endedTerm uint64 // whose leader has told this replica that it has stepped down
	// transferTerm is the last in which this replica campaigned at the request of a leader that was not stopping.
	transferTerm uint64
}

func (l *leadership) tick(g *Group, ticks int) {
	if ticks == 0 {
		return
	}
	g.drain()
	log := standing.Log{Leading: g.state == raft.StateLeader, HasLeader: g.lead != raft.None, Committed: g.committed, Last: g.last}
	late := l.tenure.Tick(log, ticks)
	if !late {
		return
	}
	decision := l.tenure.Yield(g.withPaths(g.voterStandingsAtLeader()), g.isLastChoice())
	if decision != standing.Stay {
		g.stepDown(decision == standing.StepDownBlocked)
	}
}

// stepDown ends the leadership without a new term. Raft has no call for that, but does it when a whole election timeout
// passes without a response.
func (g *Group) stepDown(blocked bool) {
	if g.cfg.SteppedDown != nil {
		g.cfg.SteppedDown(blocked)
	}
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

// takeResignation begins an election at once.
func (l *leadership) takeResignation(g *Group, c *Control) {
	g.drain()
	if c.Term != g.term || g.lead != uint64(c.From) {
		return
	}
	l.endedTerm = c.Term
	g.wake()
	g.heir.begin(g, c.From)
}

func (l *leadership) noteTransfer(g *Group, timeoutNow *raftpb.Message) {
	from, known := g.StoreOf(raftid.ReplicaID(timeoutNow.GetFrom()))
	if !known || g.cfg.Standings == nil || g.cfg.Standings.Standing(from) != standing.Down {
		l.transferTerm = timeoutNow.GetTerm() + 1
	}
}

// outdated reports whether a message is from a leader that has stepped down since. On a narrow link such appends go on
// arriving for seconds, and each would postpone the election.
func (l *leadership) outdated(m *raftpb.Message) bool {
	return l.endedTerm != 0 && m.GetTerm() == l.endedTerm && (m.GetType() == raftpb.MsgApp || m.GetType() == raftpb.MsgHeartbeat)
}

func (l *leadership) abstains(g *Group) bool { return l.tenure.Abstains(g.voterStandings()) }

func (g *Group) isLastChoice() bool {
	return g.cfg.Standings != nil && g.cfg.Standings.LocalIsLastChoice()
}

// voterStandings returns what any replica knows of its group's voters.
func (g *Group) voterStandings() standing.Voters {
	incoming, outgoing := g.conf.GetVoters(), g.conf.GetVotersOutgoing()
	ids := slices.Concat(incoming, outgoing)
	slices.Sort(ids)
	voters := make(standing.Voters, 0, len(ids))
	for _, id := range slices.Compact(ids) {
		v := standing.Voter{Replica: raftid.ReplicaID(id), Incoming: slices.Contains(incoming, id), Outgoing: slices.Contains(outgoing, id)}
		v.Local = v.Replica == g.cfg.Replica
		switch store, known := g.StoreOf(v.Replica); {
		case known && g.cfg.Standings != nil:
			v.Standing = g.cfg.Standings.Standing(store)
		case !v.Local && g.isDown(v.Replica):
			v.Standing = standing.Down
		}
		voters = append(voters, v)
	}
	return voters
}

// voterStandingsAtLeader adds who needs a snapshot, which only a leader knows.
func (g *Group) voterStandingsAtLeader() standing.Voters {
	progress := map[raftid.ReplicaID]tracker.Progress{}
	g.rn.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) { progress[raftid.ReplicaID(id)] = pr })
	voters := g.voterStandings()
	for i := range voters {
		pr := progress[voters[i].Replica]
		voters[i].NeedsCopy = !voters[i].Local && (pr.State == tracker.StateSnapshot || pr.Next < g.log.FirstIndex())
	}
	return voters
}

// withPaths adds to which live voters the entries are blocked. Asking makes the transport test a path, so this is called
// well before the result counts.
func (g *Group) withPaths(voters standing.Voters) standing.Voters {
	for i, v := range voters {
		if store, known := g.StoreOf(v.Replica); known && !v.Local && v.Standing != standing.Down && g.cfg.Blocked != nil {
			voters[i].Blocked = g.cfg.Blocked(store)
		}
	}
	return voters
}

func (s *Store) steppedDown(group raftid.GroupID, blocked bool) {
	cause := "this member is a last choice for leadership"
	if blocked {
		cause = "data does not reach a quorum, although heartbeats do"
		s.stats.stepDowns.Add(1)
	}
	s.log.Warn("leader cannot commit its entries and steps down", zap.Uint64("group", uint64(group)), zap.String("cause", cause))
}
