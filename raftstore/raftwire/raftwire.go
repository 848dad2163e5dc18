// Package raftwire is the encoding of raft's messages between stores: batches that carry the
// messages of many groups, written and read by hand because protobuf's reflection costs more
// than raft's own work on a heartbeat.
//
// A batch is a version byte and then items: uvarint group, kind byte, uvarint length, body. A
// message keeps which of its fields are set, so that decoding gives back what was encoded;
// Responses are local to a replica and never travel. Numbers are uvarints, fields in the order of
// the bits below.
//
// It is a leaf: it knows raftpb and ids and holds no state.
package raftwire

import (
	"bytes"
	"encoding/binary"
	"errors"

	"go.etcd.io/raft/v3/raftpb"
)

// Version is the first byte of every batch and snapshot header.
const Version = 1

// ErrMalformed is wrapped by every decoding error.
var ErrMalformed = errors.New("raftwire: malformed")

// The bits say which fields a message has; their order is that of the fields.
const (
	bitType = 1 << iota
	bitTo
	bitFrom
	bitTerm
	bitLogTerm
	bitIndex
	bitCommit
	bitVote
	bitRejectHint
	bitReject
	bitRejectTrue
	bitContext
	bitEntries
	bitSnapshot
	bitsAll = 1<<iota - 1
)

const (
	entryType = 1 << iota
	entryTerm
	entryIndex
	entryData
	entryBits = 1<<iota - 1
)

const (
	snapData = 1 << iota
	snapMeta
	snapIndex
	snapTerm
	snapConf
	snapAutoLeave
	snapAutoLeaveTrue
	snapBits = 1<<iota - 1
)

// AppendMessage encodes a message outside a batch.
func AppendMessage(b []byte, m *raftpb.Message) []byte {
	w := Builder{own: b}
	w.message(m)
	return bytes.Join(w.Take(), nil)
}

func (w *Builder) message(m *raftpb.Message) {
	w.own = appendHead(w.own, m)
	for _, e := range m.Entries {
		w.own = appendEntryHead(w.own, e)
		if e.Data != nil {
			w.entryData(e.Data)
		}
	}
	if m.Snapshot != nil {
		w.own = appendSnapshot(w.own, m.Snapshot)
	}
}

// appendHead encodes all that precedes a message's entries.
func appendHead(b []byte, m *raftpb.Message) []byte {
	var bits uint64
	set := func(have bool, bit uint64) {
		if have {
			bits |= bit
		}
	}
	set(m.Type != nil, bitType)
	set(m.To != nil, bitTo)
	set(m.From != nil, bitFrom)
	set(m.Term != nil, bitTerm)
	set(m.LogTerm != nil, bitLogTerm)
	set(m.Index != nil, bitIndex)
	set(m.Commit != nil, bitCommit)
	set(m.Vote != nil, bitVote)
	set(m.RejectHint != nil, bitRejectHint)
	set(m.Reject != nil, bitReject)
	set(m.GetReject(), bitRejectTrue)
	set(m.Context != nil, bitContext)
	set(len(m.Entries) > 0, bitEntries)
	set(m.Snapshot != nil, bitSnapshot)
	b = binary.AppendUvarint(b, bits)
	if m.Type != nil {
		b = binary.AppendUvarint(b, uint64(m.GetType()))
	}
	for _, p := range [...]*uint64{m.To, m.From, m.Term, m.LogTerm, m.Index, m.Commit, m.Vote, m.RejectHint} {
		if p != nil {
			b = binary.AppendUvarint(b, *p)
		}
	}
	if m.Context != nil {
		b = appendBytes(b, m.Context)
	}
	if len(m.Entries) > 0 {
		b = binary.AppendUvarint(b, uint64(len(m.Entries)))
	}
	return b
}

func appendEntryHead(b []byte, e *raftpb.Entry) []byte {
	var bits byte
	if e.Type != nil {
		bits |= entryType
	}
	if e.Term != nil {
		bits |= entryTerm
	}
	if e.Index != nil {
		bits |= entryIndex
	}
	if e.Data != nil {
		bits |= entryData
	}
	b = append(b, bits)
	if e.Type != nil {
		b = binary.AppendUvarint(b, uint64(e.GetType()))
	}
	if e.Term != nil {
		b = binary.AppendUvarint(b, *e.Term)
	}
	if e.Index != nil {
		b = binary.AppendUvarint(b, *e.Index)
	}
	return b
}

func appendSnapshot(b []byte, s *raftpb.Snapshot) []byte {
	var bits uint64
	md := s.Metadata
	cs := md.GetConfState()
	if s.Data != nil {
		bits |= snapData
	}
	if md != nil {
		bits |= snapMeta
		if md.Index != nil {
			bits |= snapIndex
		}
		if md.Term != nil {
			bits |= snapTerm
		}
	}
	if cs != nil {
		bits |= snapConf
		if cs.AutoLeave != nil {
			bits |= snapAutoLeave
		}
		if cs.GetAutoLeave() {
			bits |= snapAutoLeaveTrue
		}
	}
	b = binary.AppendUvarint(b, bits)
	if s.Data != nil {
		b = appendBytes(b, s.Data)
	}
	if md != nil && md.Index != nil {
		b = binary.AppendUvarint(b, *md.Index)
	}
	if md != nil && md.Term != nil {
		b = binary.AppendUvarint(b, *md.Term)
	}
	if cs != nil {
		for _, ids := range [...][]uint64{cs.Voters, cs.Learners, cs.VotersOutgoing, cs.LearnersNext} {
			b = binary.AppendUvarint(b, uint64(len(ids)))
			for _, id := range ids {
				b = binary.AppendUvarint(b, id)
			}
		}
	}
	return b
}

func appendBytes(b, v []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}
