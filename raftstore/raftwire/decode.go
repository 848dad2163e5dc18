package raftwire

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/cursor"
)

// messageBox holds a message with the values that its pointers name, so that decoding a message
// without entries is one allocation.
type messageBox struct {
	m      raftpb.Message
	typ    raftpb.MessageType
	v      [8]uint64
	reject bool
}

type entryBox struct {
	e           raftpb.Entry
	typ         raftpb.EntryType
	term, index uint64
}

// DecodeMessage decodes a message. Only the data of its entries refers to b.
func DecodeMessage(b []byte) (*raftpb.Message, error) {
	r := reader{cursor.New(b)}
	box := new(messageBox)
	m := &box.m
	bits := r.Uvarint()
	if bits&^bitsAll != 0 {
		return nil, fmt.Errorf("%w: message fields %x", ErrMalformed, bits)
	}
	if bits&bitType != 0 {
		box.typ = raftpb.MessageType(r.uint31())
		m.Type = &box.typ
	}
	for i, p := range [...]**uint64{&m.To, &m.From, &m.Term, &m.LogTerm, &m.Index, &m.Commit, &m.Vote, &m.RejectHint} {
		if bits&(bitTo<<i) != 0 {
			box.v[i] = r.Uvarint()
			*p = &box.v[i]
		}
	}
	if bits&bitReject != 0 {
		box.reject = bits&bitRejectTrue != 0
		m.Reject = &box.reject
	}
	if bits&bitContext != 0 {
		m.Context = clone(r.Bytes())
	}
	if bits&bitEntries != 0 {
		m.Entries = r.entries()
	}
	if bits&bitSnapshot != 0 {
		m.Snapshot = r.snapshot()
	}
	if r.Failed() || r.More() {
		return nil, fmt.Errorf("%w: message", ErrMalformed)
	}
	return m, nil
}

// reader reads the parts of a message.
type reader struct{ cursor.Cursor }

func (r *reader) uint31() int32 {
	v := r.Uvarint()
	if v > 1<<31-1 {
		r.Fail("number %d exceeds 31 bits", v)
		return 0
	}
	return int32(v)
}

func (r *reader) entries() []*raftpb.Entry {
	n := r.Len(1)
	if n == 0 {
		r.Fail("no entries") // an empty list has no bit
		return nil
	}
	boxes := make([]entryBox, n)
	out := make([]*raftpb.Entry, n)
	for i := range boxes {
		x := &boxes[i]
		bits := r.Byte()
		if bits&^entryBits != 0 {
			r.Fail("entry fields %x", bits)
			return nil
		}
		if bits&entryType != 0 {
			x.typ = raftpb.EntryType(r.uint31())
			x.e.Type = &x.typ
		}
		if bits&entryTerm != 0 {
			x.term = r.Uvarint()
			x.e.Term = &x.term
		}
		if bits&entryIndex != 0 {
			x.index = r.Uvarint()
			x.e.Index = &x.index
		}
		if bits&entryData != 0 {
			x.e.Data = r.Bytes()
		}
		out[i] = &x.e
	}
	return out
}

func (r *reader) snapshot() *raftpb.Snapshot {
	s := new(raftpb.Snapshot)
	bits := r.Uvarint()
	if bits&^snapBits != 0 || bits&snapMeta == 0 && bits&(snapIndex|snapTerm|snapConf) != 0 {
		r.Fail("snapshot fields %x", bits)
		return nil
	}
	if bits&snapData != 0 {
		s.Data = clone(r.Bytes())
	}
	if bits&snapMeta == 0 {
		return s
	}
	s.Metadata = new(raftpb.SnapshotMetadata)
	if bits&snapIndex != 0 {
		s.Metadata.Index = new(r.Uvarint())
	}
	if bits&snapTerm != 0 {
		s.Metadata.Term = new(r.Uvarint())
	}
	if bits&snapConf != 0 {
		cs := new(raftpb.ConfState)
		for _, p := range [...]*[]uint64{&cs.Voters, &cs.Learners, &cs.VotersOutgoing, &cs.LearnersNext} {
			for n := r.Len(1); n > 0; n-- {
				*p = append(*p, r.Uvarint())
			}
		}
		if bits&snapAutoLeave != 0 {
			cs.AutoLeave = new(bits&snapAutoLeaveTrue != 0)
		}
		s.Metadata.ConfState = cs
	}
	return s
}

func clone(b []byte) []byte {
	return append(make([]byte, 0, len(b)), b...)
}
