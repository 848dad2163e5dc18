package bench

import (
	"context"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// filledKV has every key at revision 7.
type filledKV struct{ pb.KVClient }

func (filledKV) Txn(_ context.Context, req *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	read := &pb.ResponseOp_ResponseRange{ResponseRange: &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{ModRevision: 7}}}}
	return &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: 7}, Succeeded: req.Compare[0].GetModRevision() == 7, Responses: []*pb.ResponseOp{{Response: read}}}, nil
}

func TestUpdatesOfUnseenKeys(t *testing.T) {
	for retry, want := range map[bool]int{false: 0, true: 50} {
		load := &Load{Keys: Keys{Dist: Dist{Kind: Sequential}}, RetryConflicts: retry}
		load.Defaults()
		c := &client{load: load, kv: clientv3.NewKVFromKVClient(filledKV{}, nil), choose: load.Keys.Chooser(1, new(atomic.Int64)), rng: newRand(), seen: map[int64]int64{}}
		updates := 0
		for range 100 {
			conflict, err := cas(t.Context(), c)
			if err != nil {
				t.Fatal(err)
			}
			if !conflict {
				updates++
			}
		}
		if updates != want {
			t.Errorf("with RetryConflicts=%t, %d of 100 updates succeeded, want %d", retry, updates, want)
		}
	}
}
