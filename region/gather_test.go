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
