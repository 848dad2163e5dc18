package raftwire

import (
	"bytes"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"braid/internal/cursor"
)

func samples() []*raftpb.Message {
	u := func(v uint64) *uint64 { return &v }
	return []*raftpb.Message{
		{},
		{Type: raftpb.MsgHeartbeat.Enum(), To: u(2), From: u(1), Term: u(7), Commit: u(0), Context: []byte("12345678")},
		{Type: raftpb.MsgAppResp.Enum(), To: u(1), From: u(2), Term: u(7), Index: u(1 << 40), Reject: new(true), RejectHint: u(9), LogTerm: u(3)},
		{Type: raftpb.MsgVoteResp.Enum(), To: u(1), From: u(2), Term: u(7), Reject: new(false), Vote: u(3)},
		{Type: raftpb.MsgApp.Enum(), To: u(1), From: u(2), Term: u(7), Index: u(4), LogTerm: u(5), Commit: u(3), Entries: []*raftpb.Entry{
			{}, {Term: u(7), Index: u(5), Data: []byte("abc")}, {Term: u(7), Index: u(6), Type: raftpb.EntryConfChangeV2.Enum(), Data: []byte{}},
			{Term: u(7), Index: u(7), Data: bytes.Repeat([]byte("x"), 1000)}, {Data: bytes.Repeat([]byte("y"), sharedBytesMin)}, {Data: []byte("z")},
		}},
		{Type: raftpb.MsgSnap.Enum(), To: u(1), From: u(2), Term: u(7), Snapshot: &raftpb.Snapshot{}},
		{Type: raftpb.MsgSnap.Enum(), To: u(1), From: u(2), Term: u(7), Snapshot: &raftpb.Snapshot{Data: []byte("state"), Metadata: &raftpb.SnapshotMetadata{
			Index: u(4), Term: u(2), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}, Learners: []uint64{4}, VotersOutgoing: []uint64{1}, LearnersNext: []uint64{5}, AutoLeave: new(true)},
		}}},
	}
}

func TestRoundTrip(t *testing.T) {
	var b Builder
	for i, m := range samples() {
		got, err := DecodeMessage(AppendMessage(nil, m))
		if err != nil || !proto.Equal(got, m) {
			t.Fatalf("message %d: %v, %v, want %v", i, got, err, m)
		}
		b.AddMessage(5, m)
		b.AddControl(1<<50, 1, 2, 1<<63)
	}
	batch, err := NewBatch(cursor.NewPieces(b.Take()...))
	if err != nil {
		t.Fatal(err)
	}
	for i, m := range samples() {
		it, ok := batch.Next()
		if !ok || it.Group != 5 || it.Kind != KindMessage {
			t.Fatalf("item %d: %v %v", i, it, ok)
		}
		if got, err := it.Message(); err != nil || !proto.Equal(got, m) {
			t.Fatalf("item %d: %v, %v", i, got, err)
		}
		var x, y, z uint64
		it, ok = batch.Next()
		if !ok || it.Kind != KindControl || Fields(it.Body.View(), &x, &y, &z) != nil || x != 1 || y != 2 || z != 1<<63 {
			t.Fatalf("control %d: %v %v", i, it, ok)
		}
	}
	if _, ok := batch.Next(); ok || batch.Err() != nil {
		t.Fatal("the batch does not end")
	}
}

func TestLongItem(t *testing.T) {
	m := &raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{{Data: make([]byte, 3<<20)}, {Data: []byte("small")}}}
	var b Builder
	b.AddMessage(5, m)
	b.AddMessage(6, m)
	batch, err := NewBatch(cursor.NewPieces(b.Take()...))
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		it, ok := batch.Next()
		if got, err := it.Message(); !ok || err != nil || !proto.Equal(got, m) {
			t.Fatal("a long item is lost", err)
		}
	}
}

// TestBatchFormat has the bytes that release 0.9 sends and expects.
func TestBatchFormat(t *testing.T) {
	data := bytes.Repeat([]byte("v"), 1<<13)
	var b Builder
	b.AddMessage(5, &raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{{Index: new(uint64(9)), Data: data}}})
	b.AddControl(6, 1, 2)
	want := slices.Concat([]byte{1, 5, 1, 0x88, 0xc0, 0, 0x81, 0x20, 3, 1, 0x0c, 9, 0x80, 0x40}, data, []byte{6, 2, 0x82, 0x80, 0, 1, 2})
	size, pieces := b.Len(), b.Take()
	if got := bytes.Join(pieces, nil); !bytes.Equal(got, want) || size != len(want) || b.Len() != 0 {
		t.Errorf("got %d bytes that begin with %x, want %d that begin with %x", size, got[:16], len(want), want[:16])
	}
	if &pieces[1][0] != &data[0] {
		t.Error("the entry was copied")
	}
}

// The network reuses a batch's memory, wherever it has divided the batch.
func TestMessagesOutliveTheirBatch(t *testing.T) {
	for _, pieceBytes := range []int{1, 7, 1 << 20} {
		var b Builder
		for _, m := range samples() {
			b.AddMessage(5, m)
		}
		received := bytes.Join(b.Take(), nil)
		batch, err := NewBatch(cursor.NewPieces(slices.Collect(slices.Chunk(received, pieceBytes))...))
		if err != nil {
			t.Fatal(err)
		}
		var got []*raftpb.Message
		for it, ok := batch.Next(); ok; it, ok = batch.Next() {
			m, err := it.Message()
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, m)
		}
		clear(received)
		if !slices.EqualFunc(got, samples(), func(a, b *raftpb.Message) bool { return proto.Equal(a, b) }) {
			t.Errorf("in pieces of %d bytes, the messages became %v", pieceBytes, got)
		}
	}
}

// TestTruncated: no prefix of an encoding decodes, none makes the decoder panic.
func TestTruncated(t *testing.T) {
	for _, m := range samples()[1:] {
		b := AppendMessage(nil, m)
		for i := range b {
			if got, err := DecodeMessage(b[:i]); err == nil {
				t.Fatalf("%d of %d bytes decode to %v", i, len(b), got)
			}
		}
	}
}

// FuzzMessage compares with protobuf: every message that protobuf reads keeps its fields, and
// arbitrary bytes do no harm.
func FuzzMessage(f *testing.F) {
	for _, m := range samples() {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
		f.Add(AppendMessage(nil, m))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := DecodeMessage(b); err == nil {
			if again, err := DecodeMessage(AppendMessage(nil, m)); err != nil || !proto.Equal(m, again) {
				t.Fatalf("%v decodes to %v, %v", m, again, err)
			}
		}
		m := new(raftpb.Message)
		if proto.Unmarshal(b, m) != nil {
			return
		}
		m.Responses = nil
		m.ProtoReflect().SetUnknown(nil)
		if !plain(m) {
			return
		}
		got, err := DecodeMessage(AppendMessage(nil, m))
		if err != nil || !proto.Equal(got, m) {
			t.Fatalf("%v became %v, %v", m, got, err)
		}
	})
}

// plain leaves out what the encoding does not carry: unknown fields and enum values below zero.
func plain(m *raftpb.Message) bool {
	if m.GetType() < 0 {
		return false
	}
	for _, e := range m.Entries {
		if e.GetType() < 0 || len(e.ProtoReflect().GetUnknown()) > 0 {
			return false
		}
	}
	s := m.Snapshot
	return s == nil || len(s.ProtoReflect().GetUnknown()) == 0 && len(s.GetMetadata().ProtoReflect().GetUnknown()) == 0 &&
		len(s.GetMetadata().GetConfState().ProtoReflect().GetUnknown()) == 0
}

func BenchmarkMessage(b *testing.B) {
	for _, c := range []struct {
		name string
		m    *raftpb.Message
	}{{"heartbeat", samples()[1]}, {"append", samples()[4]}} {
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			var buf []byte
			for b.Loop() {
				buf = AppendMessage(buf[:0], c.m)
				if _, err := DecodeMessage(buf); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
