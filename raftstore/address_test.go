package raftstore

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// A leader that took the forwarder's store for the origin's would never reach the origin again.
func TestForwardedMessagesGiveNoAddress(t *testing.T) {
	var in Input
	in.AddMessage(30, &raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: new(uint64(1))})
	in.AddMessage(30, &raftpb.Message{Type: raftpb.MsgReadIndex.Enum(), From: new(uint64(2))})
	in.AddMessage(30, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(3))})
	if want := []Address{{3, 30}}; !slices.Equal(in.Senders, want) || len(in.Messages) != 3 {
		t.Errorf("%d messages from %v, want 3 from %v", len(in.Messages), in.Senders, want)
	}
}
