package region

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestWritesWaitBrieflyBehindASlowEntry(t *testing.T) {
	h := newHost(1, testDesc, func(c *Config) { c.Limits = Limits{PipelineCommandsMin: 8} })
	h.lead(6)
	h.commit(11)
	before := h.r.Stats().Proposed
	for _, key := range []string{"b1", "b2"} {
		put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
		h.r.Write(&Write{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{put}}, Reply: func(*pb.TxnResponse, error) {}})
		h.work()
	}
	for tick, want := range []uint64{1, 1, 2} {
		if got := h.r.Stats().Proposed - before; got != want {
			t.Fatalf("%d entries after %d ticks, want %d", got, tick, want)
		}
		h.r.Tick()
		h.work()
	}
}

func TestOnlyACrowdedEntryIsAwaitedBeyondItsCommit(t *testing.T) {
	for writes, want := range map[int]uint64{crowdedCommands - 1: 2, crowdedCommands: 1} {
		h := newHost(1, testDesc, func(c *Config) { c.Limits = Limits{PipelineCommandsMin: 2 * crowdedCommands} })
		h.lead(6)
		h.commit(11)
		before := h.r.Stats().Proposed
		write := func(n int) {
			for i := range n {
				put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte{'b', byte(n), byte(i)}}}}
				h.r.Write(&Write{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{put}}, Reply: func(*pb.TxnResponse, error) {}})
			}
			h.work()
		}
		write(writes)
		write(1)
		h.commit(12)
		h.work()
		if got := h.r.Stats().Proposed - before; got != want {
			t.Errorf("behind %d writes: %d entries, want %d", writes, got, want)
		}
	}
}
