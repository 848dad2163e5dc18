package host

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region"
)

func TestRemovedLeaderStaysForItsWrites(t *testing.T) {
	s, d := newTestStore(t, Config{}), whole
	d.Peers = []pdpb.Peer{{Replica: 1, Store: localStore}}
	s.settle(d)
	s.turn(d.ID, raftstore.Input{Campaign: true})
	for range 3 {
		s.disk.Flush(-1)
	}
	responses := 0
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a")}}}
	s.Get(d.ID).Write(&region.Write{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{put}}, Reply: func(*pb.TxnResponse, error) { responses++ }})
	s.turn(d.ID, raftstore.Input{})

	d.Epoch, d.Peers = d.Epoch+4, []pdpb.Peer{{Replica: 2, Store: localStore + 1}}
	for tick := range lingerTicks {
		if s.reconcile(d); s.Get(d.ID) == nil || responses > 0 {
			t.Fatalf("after %d ticks the replica is gone, with %d responses", tick, responses)
		}
		s.Tick()
	}
	// No cut ever orders the write.
	if s.reconcile(d); s.Get(d.ID) != nil || responses != 1 {
		t.Errorf("the replica stays for ever, or its write has %d responses", responses)
	}
}
