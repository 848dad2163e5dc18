package raftstore

import (
	"encoding/binary"
	"fmt"

	"braid/internal/raftid"
	"braid/raftstore/raftwire"
)

// ControlKind says what a Control is about. A replica ignores kinds that it does not know.
type ControlKind uint8

const (
	// ControlQuiesce: the leader is asleep; its log ends at (Index, LogTerm) and all of it is
	// committed (B12).
	ControlQuiesce ControlKind = iota + 1
	// ControlNeedState: a replica has the log but not the state, and asks its leader for a
	// snapshot that raft would never send (D4).
	ControlNeedState
	// ControlCommitted: the entry at (Index, LogTerm) is committed, and the sender has no leader (G6).
	ControlCommitted
	// ControlPoll: the leader asks for a replica's state; Index numbers the polls of its term.
	ControlPoll
	// ControlPollResponse repeats a poll's Term and Index, with State and Applied.
	ControlPollResponse
	// ControlNotice: the leader has kept the committed early cut at (Index, LogTerm) (Y3).
	ControlNotice
	// ControlNeedCandidateState: a replica without state or leader asks a candidate, whose log is behind its own, for
	// a snapshot at or after Index (D4).
	ControlNeedCandidateState
	// ControlResigned: the leader of Term has stepped down, because it cannot commit (B17).
	ControlResigned
)

// Control is a message between replicas that raft does not know.
type Control struct {
	Kind           ControlKind
	From, To       raftid.ReplicaID
	Term           uint64
	Index, LogTerm uint64
	State          ReplicaState
	Applied        uint64
}

// String prints the control in one line.
func (c Control) String() string {
	name := "quiesce"
	switch c.Kind {
	case ControlNeedState:
		name = "need-state"
	case ControlNeedCandidateState:
		return fmt.Sprintf("%d->%d need-candidate-state from:%d", c.From, c.To, c.Index)
	case ControlCommitted:
		name = "committed"
	case ControlNotice:
		name = "notice"
	case ControlResigned:
		return fmt.Sprintf("%d->%d resigned term:%d", c.From, c.To, c.Term)
	case ControlPoll:
		return fmt.Sprintf("%d->%d poll term:%d round:%d", c.From, c.To, c.Term, c.Index)
	case ControlPollResponse:
		return fmt.Sprintf("%d->%d poll-response term:%d round:%d state:%d applied:%d", c.From, c.To, c.Term, c.Index, c.State, c.Applied)
	}
	return fmt.Sprintf("%d->%d %s term:%d last:%d/%d", c.From, c.To, name, c.Term, c.Index, c.LogTerm)
}

// controlFields is how many numbers a control has on the wire.
func controlFields(kind ControlKind) int {
	if kind == ControlPollResponse {
		return 8
	}
	return 6
}

func addControl(batch *raftwire.Builder, group raftid.GroupID, c Control) {
	fields := [...]uint64{uint64(c.Kind), uint64(c.From), uint64(c.To), c.Term, c.Index, c.LogTerm, uint64(c.State), c.Applied}
	batch.AddControl(group, fields[:controlFields(c.Kind)]...)
}

func decodeControl(body []byte) (c Control, err error) {
	var state uint64
	kind, _ := binary.Uvarint(body) // Fields reports damage
	fields := [...]*uint64{&kind, (*uint64)(&c.From), (*uint64)(&c.To), &c.Term, &c.Index, &c.LogTerm, &state, &c.Applied}
	err = raftwire.Fields(body, fields[:controlFields(ControlKind(kind))]...)
	c.Kind, c.State = ControlKind(kind), ReplicaState(state)
	return c, err
}

// control takes a message that raft does not know.
func (g *Group) control(c *Control) {
	if c.To != g.cfg.Replica {
		return
	}
	switch c.Kind {
	case ControlQuiesce:
		g.takeQuiesce(c)
	case ControlNeedState, ControlNeedCandidateState:
		g.refill.serve(g, c)
	case ControlCommitted:
		g.takeCommitted(c)
	case ControlPoll:
		g.takePoll(c)
	case ControlPollResponse:
		g.takePollResponse(c)
	case ControlNotice:
		g.takeNotice(c)
	case ControlResigned:
		g.leadership.takeResignation(g, c)
	}
}
