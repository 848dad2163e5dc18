package raftcheck_test

import (
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/raftstore/raftcheck"
	"braid/raftstore/raftmem"
	"braid/raftstore/wal"
)

// logOf returns a log with a hard state, and with entries of these terms from index 1 on.
func logOf(term uint64, vote raftid.ReplicaID, data string, terms ...uint64) *raftmem.Log {
	rec := &wal.Record{Hard: &wal.HardState{Term: term, Vote: vote}}
	for i, t := range terms {
		rec.Entries = append(rec.Entries, &raftpb.Entry{Index: new(uint64(i + 1)), Term: new(t), Data: []byte(data)})
	}
	log := raftmem.NewLog()
	log.Append(rec)
	return log
}

func wantViolation(t *testing.T, name string, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		t.Errorf("%s: got %v, want %q", name, err, text)
	}
}

// Replica 1 is in term 3, has entries of terms 2 and 3 in memory, and sends to replica 2.
func TestMessages(t *testing.T) {
	for _, c := range []struct {
		name    string
		kind    raftpb.MessageType
		index   uint64
		durable *raftmem.Log
		want    string
	}{
		{"request", raftpb.MsgVote, 2, logOf(3, 1, "", 2, 3), ""},
		{"request before its term", raftpb.MsgVote, 2, logOf(2, 1, "", 2, 3), "D7"},
		{"request before its own vote", raftpb.MsgVote, 2, logOf(3, 0, "", 2, 3), "D7"},
		{"request before its last entry", raftpb.MsgVote, 2, logOf(3, 1, "", 2), "D7"},
		{"vote", raftpb.MsgVoteResp, 0, logOf(3, 2, ""), ""},
		{"vote before the disk has it", raftpb.MsgVoteResp, 0, logOf(3, 0, ""), "D7"},
		{"vote of an earlier term", raftpb.MsgVoteResp, 0, logOf(4, 0, ""), ""},
		{"acknowledgement", raftpb.MsgAppResp, 2, logOf(3, 0, "", 2, 3), ""},
		{"acknowledgement before its entry", raftpb.MsgAppResp, 2, logOf(3, 0, "", 2), "D7"},
		{"acknowledgement before the replacement", raftpb.MsgAppResp, 2, logOf(3, 0, "", 2, 2), "D7"},
		{"append before its entries", raftpb.MsgApp, 2, logOf(3, 1, ""), ""},
		{"append before its term", raftpb.MsgApp, 2, logOf(2, 1, ""), "D7"},
		{"snapshot before its term", raftpb.MsgSnap, 0, logOf(2, 1, ""), "D7"},
		{"pre-vote", raftpb.MsgPreVote, 2, logOf(0, 0, ""), ""},
		{"read index", raftpb.MsgReadIndexResp, 2, logOf(3, 1, ""), ""},
		{"read index of an earlier term", raftpb.MsgReadIndexResp, 1, logOf(3, 1, ""), "A13"},
	} {
		m := &raftpb.Message{Type: &c.kind, From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(3)), Index: &c.index, LogTerm: new(uint64(3))}
		turn := raftcheck.Turn{Term: 3, Log: logOf(3, 1, "", 2, 3), Durable: c.durable, Messages: []*raftpb.Message{m}}
		wantViolation(t, c.name, new(raftcheck.Group).Start(1).Check(turn), c.want)
	}
}

func TestAgreement(t *testing.T) {
	first := raftcheck.Turn{Term: 3, Leading: true, Committed: 1, Log: logOf(3, 1, "a", 2, 3)}
	for _, c := range []struct {
		name string
		next raftcheck.Turn
		want string
	}{
		{"next leader", raftcheck.Turn{Term: 4, Leading: true, Committed: 2, Log: logOf(4, 1, "a", 2, 4)}, ""},
		{"same term again", first, "won twice"},
		{"other data", raftcheck.Turn{Log: logOf(3, 0, "b", 2)}, "two different entries"},
		{"other prefix", raftcheck.Turn{Log: logOf(3, 0, "a", 1, 3)}, "follows term 1"},
		{"other committed entry", raftcheck.Turn{Committed: 1, Log: logOf(4, 0, "a", 4)}, "committed with term 4"},
		{"commit beyond the log", raftcheck.Turn{Committed: 2, Log: logOf(3, 0, "a", 2)}, "the log ends at 1"},
	} {
		var group raftcheck.Group
		run := group.Start(1)
		wantViolation(t, "first turn", run.Check(first), "")
		wantViolation(t, "second turn", run.Check(first), "")
		wantViolation(t, c.name, group.Start(1).Check(c.next), c.want)
	}
}
