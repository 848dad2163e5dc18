// Package memcheck applies the checks of package raftcheck to a group that runs on a raftmem.Log.
package memcheck

import (
	"slices"

	"braid/raftstore"
	"braid/raftstore/raftcheck"
	"braid/raftstore/raftmem"
)

// Turn checks the turn that g has just had on log, with its output.
func Turn(check *raftcheck.Replica, log *raftmem.Log, g *raftstore.Group, out *raftstore.Output) error {
	messages := slices.Clip(out.Messages)
	for _, s := range out.Snapshots {
		messages = append(messages, s.Message)
	}
	st := g.Status()
	return check.Check(raftcheck.Turn{
		Term: st.Term, Committed: st.Committed, Leading: st.Leading, Installing: st.Installing,
		Log: log, Durable: log.Durable(), Messages: messages,
	})
}
