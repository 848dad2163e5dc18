package raftstore

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
)

// refill obtains a snapshot for a replica that has the log and lost the state (D4). Raft would send none, because the
// replica looks complete to it, and it is not told of these.
type refill struct {
	ticks int // until the next request to the leader
	// served is the replica that got this candidate's last snapshot. Its first request after that transfer is
	// ignored, so that a replica that keeps refusing cannot starve another.
	served raftid.ReplicaID
}

func (r *refill) askLeader(g *Group, ticks int) {
	if !g.uninitialized || g.install != nil || g.lead == raft.None || g.last == 0 {
		return
	}
	r.ticks -= ticks
	if r.ticks > 0 {
		return
	}
	r.ticks = g.cfg.ElectionTicks
	g.out.Controls = append(g.out.Controls, Control{
		Kind: ControlNeedState, From: g.cfg.Replica, To: raftid.ReplicaID(g.lead), Term: g.term, Index: g.last,
	})
}

// askCandidate responds to a pre-vote that raft must refuse because the local log is ahead. This replica cannot lead
// without state, so there might never be a leader to ask.
func (*refill) askCandidate(g *Group, preVote *raftpb.Message) {
	if !g.uninitialized || g.install != nil || g.lead != raft.None {
		return
	}
	last := g.log.LastIndex()
	term, ok := g.log.TermAt(last)
	if ahead := term > preVote.GetLogTerm() || term == preVote.GetLogTerm() && last > preVote.GetIndex(); !ok || !ahead {
		return
	}
	g.out.Controls = append(g.out.Controls, Control{
		Kind: ControlNeedCandidateState, From: g.cfg.Replica, To: raftid.ReplicaID(preVote.GetFrom()), Index: g.log.Start().Index,
	})
}

// serve sends the snapshot that a control asks for. If it cannot, the replica asks again.
func (r *refill) serve(g *Group, c *Control) {
	g.wake()
	m := &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(uint64(g.cfg.Replica)), To: new(uint64(c.From))}
	var minIndex uint64
	switch {
	case !inConf(g.conf, c.From):
		return
	case c.Kind == ControlNeedState && g.state == raft.StateLeader && c.Term == g.term:
		m.Term = new(g.term)
	case c.Kind == ControlNeedCandidateState && g.sending > 0:
		return
	case c.Kind == ControlNeedCandidateState && c.From == r.served:
		r.served = 0
		return
	case c.Kind == ControlNeedCandidateState && g.lead == raft.None:
		minIndex = c.Index // the receiver's log would not continue an older state
	default:
		return
	}
	snap, src, err := g.pin(minIndex)
	if err != nil {
		return
	}
	if !fromLeader(m) {
		r.served = c.From
	}
	m.Snapshot = snap
	g.beginCatchUp(m, src)
}

// fromLeader tells a leader's snapshot, or its probe, from a candidate's, which has no term.
func fromLeader(m *raftpb.Message) bool { return m.GetTerm() != 0 }
