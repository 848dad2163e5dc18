package raftstore

import "go.etcd.io/raft/v3/raftpb"

// acks leaves out a follower's response to an append that only raised its commit index, since it would repeat the
// previous response. If that one was lost, the leader sends another append after the next heartbeat. The commit
// index is no news by then, so it gets a response.
type acks struct {
	term, index uint64 // of the last acknowledgement that was sent
	skipNext    bool
}

// noteAppend takes an append that raft is about to step, and the commit index before it.
func (a *acks) noteAppend(m *raftpb.Message, committed uint64) {
	a.skipNext = len(m.GetEntries()) == 0 && m.GetTerm() == a.term && m.GetIndex() == a.index &&
		min(m.GetCommit(), m.GetIndex()) > committed
}

// needed reports whether a response must be sent.
func (a *acks) needed(m *raftpb.Message) bool {
	if m.GetType() != raftpb.MsgAppResp || m.GetReject() {
		return true
	}
	skip := a.skipNext && m.GetTerm() == a.term && m.GetIndex() == a.index
	*a = acks{term: m.GetTerm(), index: m.GetIndex()}
	return !skip
}
