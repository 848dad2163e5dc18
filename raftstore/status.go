package raftstore

import (
	"fmt"

	"go.etcd.io/raft/v3"

	"braid/internal/raftid"
)

// GroupStatus is a replica's state at a glance.
type GroupStatus struct {
	ID        raftid.GroupID
	Replica   raftid.ReplicaID
	Term      uint64
	Vote      raftid.ReplicaID
	Leader    raftid.ReplicaID // zero when unknown
	Leading   bool
	Open      uint64 // when leading: index of the entry that opened the term
	Committed uint64
	First     uint64
	Last      uint64
	// Heartbeats counts those received. While it rises, the replica hears a leader and its worker runs.
	Heartbeats uint64
	// Quiesced: asleep. Uninitialized: without state. Installing: a snapshot is replacing it.
	Quiesced, Uninitialized, Installing bool
	Voters                              []uint64
	// Outgoing are the old voters of a joint configuration.
	Outgoing []uint64
	// ConfIndex is a committed index at which Voters and Outgoing were in effect.
	ConfIndex uint64
	// Opened says that the replica knows of a committed entry of Term, so that the leader of that term has worked.
	Opened bool
	// Transferred says that the replica leads because its predecessor has transferred the leadership, other than to stop.
	Transferred bool
}

// Status describes the group; owner only.
func (g *Group) Status() GroupStatus {
	s := GroupStatus{
		ID: g.cfg.ID, Replica: g.cfg.Replica, Term: g.term, Vote: raftid.ReplicaID(g.vote),
		Leader: raftid.ReplicaID(g.lead), Leading: g.state == raft.StateLeader, Committed: g.committed,
		First: g.log.FirstIndex(), Last: g.last, Quiesced: g.asleep, Uninitialized: g.uninitialized,
		Installing: g.install != nil, Voters: g.conf.GetVoters(), Heartbeats: g.heartbeats,
		Outgoing: g.conf.GetVotersOutgoing(), ConfIndex: g.confIndex,
	}
	if s.Leading {
		s.Open, s.Transferred = g.open, g.leadership.transferTerm == g.term
	}
	if g.openedTerm != g.term && g.install == nil {
		g.openedTerm, _ = g.log.TermAt(g.committed)
	}
	s.Opened = g.openedTerm == g.term
	return s
}

// String prints the status in one line.
func (s GroupStatus) String() string {
	role := "follower"
	if s.Leading {
		role = "leader"
	}
	out := fmt.Sprintf("group %d replica %d: %s term:%d lead:%d log:[%d,%d] commit:%d", s.ID, s.Replica, role, s.Term, s.Leader, s.First, s.Last, s.Committed)
	if s.Quiesced {
		out += " asleep"
	}
	if s.Uninitialized {
		out += " uninitialized"
	}
	if s.Installing {
		out += " installing"
	}
	return out
}

// ReceivingSnapshot reports whether a snapshot for a group's replica is being transferred or installed.
func (s *Store) ReceivingSnapshot(id raftid.GroupID) bool {
	r := s.replica(id)
	if r == nil {
		return false
	}
	r.mail.Lock()
	defer r.mail.Unlock()
	return r.mail.staging || r.mail.installing
}
