package raftstore

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"braid/raftstore/raftwire"
)

// FuzzControl covers message batches, control messages and configuration changes.
func FuzzControl(f *testing.F) {
	batch := appendControl(raftwire.AppendBatchHeader(nil), 2, Control{Kind: ControlQuiesce, From: 1, To: 2, Term: 3})
	f.Add(appendControl(batch, 3, Control{Kind: ControlPollResponse, Applied: 9}))
	change, err := proto.Marshal((&ConfChange{Joint: true, Peers: []Address{{1, 2}}, Data: []byte("d")}).message())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(change)
	controls := func(data []byte) (list []Control) {
		batch, err := raftwire.NewBatch(data)
		if err != nil {
			return nil
		}
		for item, ok := batch.Next(); ok; item, ok = batch.Next() {
			if c, err := decodeControl(item.Body); err == nil {
				list = append(list, c)
			}
		}
		return list
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, c := range controls(data) {
			if again := controls(appendControl(raftwire.AppendBatchHeader(nil), 2, c)); len(again) != 1 || again[0] != c {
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
