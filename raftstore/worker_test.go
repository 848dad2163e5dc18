package raftstore

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
)

// twoStreams counts the batches on each of a transport's streams.
type twoStreams struct {
	Transport
	frames, heartbeats int
}

func (s *twoStreams) SendRaft(raftid.StoreID, bool, ...[]byte) bool { s.frames++; return true }
func (s *twoStreams) SendHeartbeats(raftid.StoreID, ...[]byte) bool { s.heartbeats++; return true }

// The heartbeat tells the target that it was promoted. If the transfer arrived first, it would be ignored (G6).
func TestTransferTravelsWithItsHeartbeat(t *testing.T) {
	net := new(twoStreams)
	box := newOutbox(&Store{cfg: StoreConfig{Transport: net}})
	to := new(uint64(2))
	box.add(&replica{id: 7, group: &Group{cfg: GroupConfig{Peers: storeOfReplica}}}, &Output{Messages: []*raftpb.Message{
		{Type: raftpb.MsgHeartbeat.Enum(), To: to}, {Type: raftpb.MsgTimeoutNow.Enum(), To: to},
	}})
	if box.flush(); net.heartbeats != 1 || net.frames != 0 {
		t.Errorf("%d batches went with the heartbeats and %d with the entries, want both messages in one", net.heartbeats, net.frames)
	}
}
