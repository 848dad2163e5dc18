package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"braid/internal/raftid"
	"braid/raftstore/wal"
)

// ConfChange is the content of a configuration change entry.
type ConfChange struct {
	// Changes are empty to leave a joint configuration.
	Changes []*raftpb.ConfChangeSingle
	// Joint enters a joint configuration, which only another change leaves.
	Joint bool
	// Peers are all replicas after the change.
	Peers []Address
	// Data is for the machine.
	Data []byte
}

// The entry is a ConfChangeV2. Its context is a version, the number of peers, each peer's replica and
// store (eight bytes each, big endian), and the machine's data.
const (
	confContextV1 = 1
	addressBytes  = 16
)

func (c *ConfChange) message() *raftpb.ConfChangeV2 {
	b := binary.AppendUvarint([]byte{confContextV1}, uint64(len(c.Peers)))
	for _, a := range c.Peers {
		b = binary.BigEndian.AppendUint64(b, uint64(a.Replica))
		b = binary.BigEndian.AppendUint64(b, uint64(a.Store))
	}
	m := &raftpb.ConfChangeV2{Changes: c.Changes, Context: append(b, c.Data...)}
	if c.Joint {
		m.Transition = raftpb.ConfChangeTransitionJointExplicit.Enum()
	}
	return m
}

// DecodeConfChange reads an entry that ProposeConfChange appended.
func DecodeConfChange(e *raftpb.Entry) (ConfChange, error) {
	if e.GetType() != raftpb.EntryConfChangeV2 {
		return ConfChange{}, fmt.Errorf("raftstore: unexpected entry type %v", e.GetType())
	}
	m := new(raftpb.ConfChangeV2)
	if err := proto.Unmarshal(e.GetData(), m); err != nil {
		return ConfChange{}, fmt.Errorf("raftstore: failed to decode configuration change: %w", err)
	}
	b := m.GetContext()
	if len(b) == 0 || b[0] != confContextV1 {
		return ConfChange{}, errors.New("raftstore: configuration change of an unknown version")
	}
	n, size := binary.Uvarint(b[1:])
	if size <= 0 || n > uint64(len(b)-1-size)/addressBytes {
		return ConfChange{}, errors.New("raftstore: truncated configuration change")
	}
	c := ConfChange{Changes: m.GetChanges(), Joint: m.GetTransition() == raftpb.ConfChangeTransitionJointExplicit}
	for b = b[1+size:]; n > 0; n, b = n-1, b[addressBytes:] {
		c.Peers = append(c.Peers, Address{raftid.ReplicaID(binary.BigEndian.Uint64(b)), raftid.StoreID(binary.BigEndian.Uint64(b[8:]))})
	}
	c.Data = b
	return c, nil
}

// ProposeConfChange implements Handle. It replaces raft's own validation, which reports success
// and appends an empty entry instead.
func (g *Group) ProposeConfChange(c ConfChange) (uint64, error) {
	if g.state != raft.StateLeader || g.handed < max(g.open, g.confProposed) || g.full() {
		return 0, ErrDropped
	}
	if joint := len(g.conf.GetVotersOutgoing()) > 0; joint != (len(c.Changes) == 0) {
		return 0, fmt.Errorf("raftstore: group %d: change %v does not fit configuration %v", g.cfg.ID, c.Changes, g.conf)
	}
	g.wake()
	if err := g.rn.ProposeConfChange(c.message()); err != nil {
		return 0, ErrDropped
	}
	g.last++
	g.confProposed = g.last
	return g.last, nil
}

// applyConfChange makes a committed change take effect in raft and in addressing (D5, G1).
func (g *Group) applyConfChange(e *raftpb.Entry) {
	c, err := DecodeConfChange(e)
	if err != nil {
		panic(fmt.Sprintf("group %d, entry %d: %v", g.cfg.ID, e.GetIndex(), err))
	}
	g.conf, g.confIndex = g.rn.ApplyConfChange(c.message()), e.GetIndex()
	g.setPeers()
	g.learnAddresses(c.Peers)
	g.forgetRemovedPeers()
	if cp := g.checkpoint; cp != nil && cp.Index >= g.confIndex {
		cp.ConfState = cloneConf(g.conf) // the machine was ahead of raft
	}
	if g.log.Hard().Commit < g.confIndex {
		// After a crash, the old configuration could need the vote of a replica that is gone (G3).
		hard := g.hard
		g.append(&wal.Record{Hard: &hard}, nil)
	}
	if g.soleVoter() && g.state != raft.StateLeader {
		g.campaign, g.out.Again = true, true
	}
}

// confAt returns the configuration at a committed index, or nil if that is not known.
func (g *Group) confAt(index uint64) *raftpb.ConfState {
	lastChange := index // at most; only a leader knows better
	if g.state == raft.StateLeader {
		lastChange = min(index, max(g.open-1, g.confProposed))
	}
	if index < g.confIndex || g.handed < lastChange {
		return nil
	}
	return g.conf
}

func inConf(cs *raftpb.ConfState, id raftid.ReplicaID) bool {
	return votes(cs, id) || slices.Contains(cs.GetLearners(), uint64(id))
}

func votes(cs *raftpb.ConfState, id raftid.ReplicaID) bool {
	return slices.Contains(cs.GetVoters(), uint64(id)) || slices.Contains(cs.GetVotersOutgoing(), uint64(id))
}

// progressOf returns raft's view of a replica; the zero value if it is not in the configuration.
func (g *Group) progressOf(id raftid.ReplicaID) (found tracker.Progress) {
	g.rn.WithProgress(func(other uint64, _ raft.ProgressType, pr tracker.Progress) {
		if other == uint64(id) {
			found = pr
		}
	})
	return found
}

// shareConfCommit is called before m is sent. A replica uses a configuration only once it knows
// that the change is committed, which raft learns from a leader alone. An election can then block
// for ever: the replica with the longest log does not know that it was promoted, or the candidate
// does not know that this replica was demoted. So pre-votes carry the news both ways (G6).
func (g *Group) shareConfCommit(m *raftpb.Message) {
	to := raftid.ReplicaID(m.GetTo())
	switch m.GetType() {
	case raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
		g.sendCommitted(to)
	case raftpb.MsgTimeoutNow:
		// A learner ignores the transfer, and writes would wait for an election timeout.
		g.out.Messages = append(g.out.Messages, &raftpb.Message{
			Type: raftpb.MsgHeartbeat.Enum(), From: m.From, To: m.To, Term: m.Term,
			Commit: new(min(g.committed, g.progressOf(to).Match)),
		})
	}
}

func (g *Group) sendCommitted(to raftid.ReplicaID) {
	if g.install != nil {
		return
	}
	index := max(g.confIndex, g.log.Start().Index)
	if term, ok := g.log.TermAt(index); ok {
		g.out.Controls = append(g.out.Controls, Control{Kind: ControlCommitted, From: g.cfg.Replica, To: to, Term: g.term, Index: index, LogTerm: term})
	}
}

// takeCommitted advances the commit index of a follower or candidate, if it holds the entry.
func (g *Group) takeCommitted(c *Control) {
	g.drain()
	if g.state == raft.StateLeader {
		if slices.Contains(g.peers, c.From) {
			g.wake()
		}
		return
	}
	if g.install != nil || c.Index <= g.committed {
		return
	}
	if term, ok := g.log.TermAt(c.Index); !ok || term != c.LogTerm {
		return
	}
	// Raft takes a commit index only from a leader, so the sender poses as one and is forgotten again.
	g.wake()
	g.quieting = true
	err := errors.Join(g.rn.Step(&raftpb.Message{
		Type: raftpb.MsgHeartbeat.Enum(), To: new(uint64(g.cfg.Replica)), From: new(uint64(c.From)),
		Term: new(g.term), Commit: new(c.Index),
	}), g.rn.ForgetLeader())
	g.drain()
	g.quieting = false
	if err != nil {
		g.cfg.Logger.Debugf("failed to take commit index %d from %d: %v", c.Index, c.From, err)
	}
}

// findLeader wakes a sleeping leader for a learner that restarted or missed the quiesce control. A
// voter does that with its pre-vote, unless it has lost its state: then it has no configuration and
// cannot campaign, while its log looks complete to the leader (D4).
func (g *Group) findLeader(ticks int) {
	if g.leaderSilence += ticks; g.leaderSilence < 2*g.cfg.ElectionTicks {
		return
	}
	g.leaderSilence = 0
	if g.uninitialized && g.last > 0 {
		for _, a := range g.addresses {
			if a.Replica != g.cfg.Replica {
				g.sendCommitted(a.Replica)
			}
		}
	} else if !votes(g.conf, g.cfg.Replica) {
		for _, to := range g.peers {
			g.sendCommitted(to)
		}
	}
}
