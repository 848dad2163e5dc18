package router_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"braid/router"
	"braid/router/routertest"
)

// overlappingTxn mixes short deletions, which often overlap or touch, with reads and with puts of distinct keys.
func (g *generator) overlappingTxn() *pb.TxnRequest {
	t := &pb.TxnRequest{}
	for _, k := range g.Perm(60)[:25] {
		op := &pb.RequestOp{}
		switch g.IntN(4) {
		case 0:
			op.Request = &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key(k), Value: g.value(), PrevKv: true}}
		case 1:
			req := g.rangeRequest()
			req.Revision = 0
			op.Request = &pb.RequestOp_RequestRange{RequestRange: req}
		default:
			req := &pb.DeleteRangeRequest{Key: key(k), RangeEnd: key(k + g.IntN(8)), PrevKv: g.one(2)}
			if g.one(4) {
				req.Key, req.RangeEnd = g.bounds()
			}
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: req}
		}
		t.Success = append(t.Success, op)
	}
	return t
}

// TestOverlappingOperations compares operations that meet the earlier ones of their transaction with the model.
func TestOverlappingOperations(t *testing.T) {
	everything := &pb.TxnRequest{Success: []*pb.RequestOp{allSlots.list()}}
	for seed := range uint64(300) {
		g := &generator{Rand: rand.New(rand.NewPCG(seed, 4)), rev: 2}
		model, s := routertest.New(), routertest.New(splits(7)...)
		opts := fastOptions()
		opts.BulkKeys = 1 + g.IntN(40)
		r := router.New(s, &remoteStores{Store: s}, opts)
		load := &pb.TxnRequest{}
		for _, k := range g.Perm(60)[:45] {
			load.Success = append(load.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key(k)}}})
		}
		for _, req := range []*pb.TxnRequest{load, g.overlappingTxn(), everything} {
			want, wantErr := model.Txn(req)
			got, err := r.Txn(t.Context(), req)
			if fmt.Sprint(err) != fmt.Sprint(wantErr) || !proto.Equal(got, want) {
				t.Fatalf("seed %d: %v\ngot %v\n%v\nwant %v\n%v", seed, req, err, prototext.Format(got), wantErr, prototext.Format(want))
			}
		}
	}
}
