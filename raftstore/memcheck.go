package raftstore

import (
	"slices"

	"braid/raftstore/raftcheck"
)

// CheckTurn passes the turn that g has just had on this log, with its output, to the checks of Raft's safety.
func (l *MemLog) CheckTurn(check *raftcheck.Replica, g *Group, out *Output) error {
	messages := slices.Clip(out.Messages)
	for _, s := range out.Snapshots {
		messages = append(messages, s.Message)
	}
	return check.Check(raftcheck.Turn{
		Term: g.term, Committed: g.committed, Leading: g.role.Leading, Installing: g.install != nil,
		Log: l, Durable: &MemLog{visible: l.durable}, Messages: messages,
	})
}
