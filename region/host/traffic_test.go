package host

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/region/load"
)

// A key's share of the load is its taps divided by the replicas' units.
func TestTapCountsLikeTheLoad(t *testing.T) {
	for _, size := range []int{10, 17 << 10} {
		var h Host
		taps := 0
		h.TapKeys(func(load.Kind, []byte) { taps++ })
		put := &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}
		txn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}}
		if h.tapWrite(txn); taps != int(writeUnits(txn)) {
			t.Errorf("%d bytes: %d taps for %d units", size, taps, writeUnits(txn))
		}
	}
}
