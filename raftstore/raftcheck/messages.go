package raftcheck

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
)

// checkMessage fails if a crash now would lose something that m claims.
func checkMessage(m *raftpb.Message, log, durable Log) error {
	if m.GetType() == raftpb.MsgReadIndexResp {
		// An earlier leader may have acknowledged more than this one knows to be committed before its own first entry is.
		if term, ok := log.TermAt(m.GetIndex()); ok && term != m.GetTerm() {
			return fmt.Errorf("A13: the leader of term %d returns read index %d, which is of term %d", m.GetTerm(), m.GetIndex(), term)
		}
	}
	if isDurable(m, log, durable) {
		return nil
	}
	hard, last := durable.Hard(), durable.LastIndex()
	lastTerm, _ := durable.TermAt(last)
	return fmt.Errorf("D7: %s of term %d at index %d leaves while the disk has term %d, vote %d and last entry %d of term %d",
		m.GetType(), m.GetTerm(), m.GetIndex(), hard.Term, hard.Vote, last, lastTerm)
}

func isDurable(m *raftpb.Message, log, durable Log) bool {
	hard := durable.Hard()
	if hard.Term > m.GetTerm() {
		return true // the replica can never act in the message's term again
	}
	hasTerm := hard.Term == m.GetTerm()
	votedFor := func(id uint64) bool { return hasTerm && uint64(hard.Vote) == id }
	switch m.GetType() {
	case raftpb.MsgVote:
		// A defeated candidate may already follow the winner, whose entries have replaced its own.
		return votedFor(m.GetFrom()) && (reaches(durable, m.GetIndex(), m.GetLogTerm()) || !holds(log, m.GetIndex(), m.GetLogTerm()))
	case raftpb.MsgVoteResp:
		return votedFor(m.GetTo()) || hasTerm && m.GetReject()
	case raftpb.MsgAppResp:
		if m.GetReject() || m.GetIndex() <= durable.Start().Index {
			return hasTerm
		}
		// The disk may hold an entry at that index which this leader has replaced.
		onDisk, stored := durable.TermAt(m.GetIndex())
		inMemory, ok := log.TermAt(m.GetIndex())
		return hasTerm && stored && (!ok || onDisk == inMemory || log.Hard().Term > m.GetTerm())
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgTimeoutNow, raftpb.MsgReadIndexResp:
		// A leader claims its term. It sends entries while it writes them, and counts itself only afterwards.
		return votedFor(m.GetFrom())
	case raftpb.MsgSnap:
		return m.GetTerm() == 0 || votedFor(m.GetFrom()) // a candidate's has no term (D4)
	}
	// Pre-votes and their responses bind nobody. A heartbeat's response says only that there is no vote in a later term.
	return true
}

// reaches reports whether a log is at least as up to date as one that ends at index and term.
func reaches(log Log, index, term uint64) bool {
	lastTerm, _ := log.TermAt(log.LastIndex())
	return lastTerm > term || lastTerm == term && log.LastIndex() >= index
}

func holds(log Log, index, term uint64) bool {
	t, ok := log.TermAt(index)
	return ok && t == term
}
