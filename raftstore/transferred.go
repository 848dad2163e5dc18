package raftstore

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// stepNotingTransfer steps a message, and sets Update.Transferred if it ends this replica's leadership during a
// transfer. Raft forgets the transfer when it steps down, so it must be read before.
func (g *Group) stepNotingTransfer(m *raftpb.Message) {
	transferring := g.state == raft.StateLeader && m.GetTerm() > g.term && g.rn.BasicStatus().LeadTransferee != raft.None
	g.step(m)
	if transferring && g.rn.BasicStatus().RaftState != raft.StateLeader {
		g.update.Transferred = true
	}
}
