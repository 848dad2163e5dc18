package raftstore

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"braid/internal/cursor"
	"braid/raftstore/raftwire"
)

// FuzzControl covers message batches, control messages and configuration changes.
func FuzzControl(f *testing.F) {
	f.Add(batchOfControls(Control{Kind: ControlQuiesce, From: 1, To: 2, Term: 3}, Control{Kind: ControlPollResponse, Applied: 9}))
	change, err := proto.Marshal((&ConfChange{Joint: true, Peers: []Address{{1, 2}}, Data: []byte("d")}).message())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(change)
	controls := func(data []byte) (list []Control) {
		batch, err := raftwire.NewBatch(cursor.NewPieces(data))
		if err != nil {
			return nil
		}
		for item, ok := batch.Next(); ok; item, ok = batch.Next() {
			if c, err := decodeControl(item.Body.View()); err == nil {
				list = append(list, c)
			}
		}
		return list
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, c := range controls(data) {
			if again := controls(batchOfControls(c)); len(again) != 1 || again[0] != c {
				t.Fatalf("%v became %v", c, again)
			}
		}
		entry := &raftpb.Entry{Type: raftpb.EntryConfChangeV2.Enum(), Data: data}
		if c, err := DecodeConfChange(entry); err == nil {
			if entry.Data, err = proto.Marshal(c.message()); err != nil {
				t.Fatal(err)
			}
			if again, err := DecodeConfChange(entry); err != nil || !proto.Equal(again.message(), c.message()) {
				t.Fatalf("%v became %v, %v", c, again, err)
			}
		}
	})
}
