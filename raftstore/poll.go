package raftstore

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"braid/internal/raftid"
)

// Raft's progress says what a follower's log holds. It does not say whether the follower has state
// (D4), has applied that log, or, in a sleeping group, is still alive. A leader polls for that.

// ReplicaState is the condition of a replica's state machine.
type ReplicaState uint8

const (
	// StateUnknown: the replica has not responded.
	StateUnknown ReplicaState = iota
	// StateMissing: it waits for a snapshot.
	StateMissing
	// StateUnflushed: it has state that a crash could lose.
	StateUnflushed
	// StateFlushed: it has durable state.
	StateFlushed
	// StateInstalling: it has received a snapshot, and is installing it.
	StateInstalling
)

// Poll identifies one call of Handle.PollPeers.
type Poll struct {
	round              uint64
	deadline           int
	committed, applied uint64 // the leader's, when it began
}

// PeerProgress is a leader's view of one replica.
type PeerProgress struct {
	Replica raftid.ReplicaID
	// State and Applied are from a response that was sent after the poll began.
	State   ReplicaState
	Applied uint64
	// Replicating says that the leader streams its log to the replica.
	Replicating bool
	// Lag is how many entries it has yet to append or apply to be where the leader was when the poll began.
	Lag uint64
	// SnapshotBytes have been sent of the snapshot from which it is catching up.
	SnapshotBytes uint64
}

// polling is a leader's record of polls in its term.
type polling struct {
	round    uint64
	clock    int  // ticks while polling
	deadline int  // of the newest poll
	changed  bool // the machine is to look at its polls
	offer    offer
	peers    []polledPeer
}

type polledPeer struct {
	replica raftid.ReplicaID
	round   uint64 // the newest that it responded to
	state   ReplicaState
	applied uint64
	silence int // ticks of polling since it was last heard
}

func (p *polling) active() bool { return p.clock < p.deadline }

// peer returns a replica's record, nil if it has not been polled.
func (p *polling) peer(id raftid.ReplicaID) *polledPeer {
	for i := range p.peers {
		if p.peers[i].replica == id {
			return &p.peers[i]
		}
	}
	return nil
}

// PollPeers implements Handle.
func (g *Group) PollPeers() Poll {
	g.wake()
	g.polls.round++
	g.polls.deadline = g.polls.clock + g.cfg.ElectionTicks
	g.sendPolls(0)
	_, applied := g.replicaState()
	return Poll{round: g.polls.round, deadline: g.polls.deadline, committed: g.committed, applied: applied}
}

// sendPolls asks the peers that have not responded, or whose response will soon improve.
func (g *Group) sendPolls(ticks int) {
	for _, to := range g.peers {
		if g.polls.peer(to) == nil {
			g.polls.peers = append(g.polls.peers, polledPeer{replica: to})
		}
		if p := g.polls.peer(to); p.round < g.polls.round || p.state == StateUnflushed || to == g.polls.offered() {
			p.silence += ticks
			g.out.Controls = append(g.out.Controls, Control{Kind: ControlPoll, From: g.cfg.Replica, To: to, Term: g.term, Index: g.polls.round})
		}
	}
}

func (g *Group) tickPolls(ticks int) {
	if ticks > 0 && g.polls.active() {
		g.polls.clock += ticks
		g.polls.changed = true
		g.sendPolls(ticks)
	}
}

func (g *Group) replicaState() (state ReplicaState, applied uint64) {
	if g.install != nil {
		return StateInstalling, 0
	}
	if g.uninitialized {
		return StateMissing, 0
	}
	applied, flushed := g.cfg.Machine.ReplicaState()
	if !flushed || g.durable < g.installToken {
		return StateUnflushed, applied
	}
	return StateFlushed, applied
}

func (g *Group) takePoll(c *Control) {
	state, applied := g.replicaState()
	g.out.Controls = append(g.out.Controls, Control{
		Kind: ControlPollResponse, From: g.cfg.Replica, To: c.From, Term: c.Term, Index: c.Index, State: state, Applied: applied,
	})
}

func (g *Group) takePollResponse(c *Control) {
	if p := g.polls.peer(c.From); p != nil && c.Term == g.term && c.Index >= p.round {
		*p = polledPeer{replica: c.From, round: c.Index, state: c.State, applied: c.Applied}
		g.polls.changed = true
	}
}

// PollResult implements Handle.
func (g *Group) PollResult(poll Poll) (peers []PeerProgress, final bool) {
	waiting := false
	g.rn.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		out := PeerProgress{Replica: raftid.ReplicaID(id), Replicating: pr.State == tracker.StateReplicate}
		switch p := g.polls.peer(out.Replica); {
		case out.Replica == g.cfg.Replica:
			out.State, out.Applied = g.replicaState()
		case p != nil && p.round >= poll.round:
			out.State, out.Applied = p.state, p.applied
		case p == nil || p.silence < g.cfg.ElectionTicks:
			waiting = true // but not again and again for a replica that is dead
		}
		waiting = waiting || out.State == StateUnflushed || out.State == StateFlushed && pr.State == tracker.StateProbe
		out.Lag = poll.committed - min(poll.committed, pr.Match)
		if out.State != StateUnknown {
			out.Lag = max(out.Lag, poll.applied-min(poll.applied, out.Applied))
		}
		if c := g.catchUpOf(out.Replica); c != nil {
			out.SnapshotBytes = c.sent.Load()
		}
		peers = append(peers, out)
	})
	return peers, !waiting || g.polls.clock >= poll.deadline
}

func (g *Group) forgetRemovedPeers() {
	g.polls.peers = slices.DeleteFunc(g.polls.peers, func(p polledPeer) bool { return !inConf(g.conf, p.replica) })
	for _, c := range g.catchUps {
		if !inConf(g.conf, c.to) {
			c.removed.Store(true)
		}
	}
}
