package gateway

import (
	"bytes"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"braid/internal/budget"
)

func TestHugeResponseIsEncodedInPieces(t *testing.T) {
	seeds := uint64(12)
	if testing.Short() {
		seeds = 3 // one for each size of values
	}
	for seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 0))
		valueMax := []int{200, 100 << 10, 3 * pieceBytes / 2}[seed%3]
		page := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 7}, More: true, Count: 9}
		for size := 0; size < 5*pieceBytes; {
			kv := &mvccpb.KeyValue{Key: []byte("k"), Value: bytes.Repeat([]byte{byte(size)}, rng.IntN(valueMax)), Lease: rng.Int64()}
			page.Kvs, size = append(page.Kvs, kv), size+proto.Size(kv)
		}
		var m proto.Message = page
		if seed%2 == 1 {
			op := func(r *pb.RangeResponse) *pb.ResponseOp {
				return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: r}}
			}
			shared := op(&pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, 2*pieceBytes)}}})
			m = &pb.TxnResponse{Succeeded: true, Responses: []*pb.ResponseOp{shared, op(page), shared, op(&pb.RangeResponse{})}}
		}
		want := proto.Clone(m)
		pool := budget.NewPool(budget.Limits{})
		e, err := new(transfers).start(&traffic{}, pool, pool.HoldFor(nil, 0)).encodeHuge(m, proto.Size(m), 0)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		allocated := 0
		for _, piece := range *e.pieces {
			allocated += cap(piece)
		}
		chunks, got := e.buffers(), m.ProtoReflect().New().Interface()
		if err := proto.Unmarshal(chunks.Materialize(), got); err != nil || !proto.Equal(got, want) {
			t.Errorf("seed %d: the response has changed (%v)", seed, err)
		}
		if kept := proto.Size(page); kept > chunks.Len()/10 || allocated > chunks.Len()*3/2 {
			t.Errorf("seed %d: %d bytes were encoded into %d, and %d kept", seed, chunks.Len(), allocated, kept)
		}
		before := pool.Stats().Used
		if chunks.Free(); before != int64(proto.Size(want)) || pool.Stats().Used != 0 {
			t.Errorf("seed %d: %d bytes were charged until the response was sent, and %d after", seed, before, pool.Stats().Used)
		}
	}
}
