package regionpb

import (
	"reflect"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
)

func TestTxnLocks(t *testing.T) {
	get := func(key, end string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}}
	}
	put := func(key string, lease int64) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Lease: lease}}}
	}
	del := func(key, end string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}}
	}
	nested := &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("n")}}, Failure: []*pb.RequestOp{put("o", 8)}}
	txn := &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("a")}, {Key: []byte("b"), RangeEnd: []byte("c")}},
		Success: []*pb.RequestOp{get("d", ""), get("e", "f"), get("z", "y"), put("g", 0), put("h", 7)},
		Failure: []*pb.RequestOp{del("i", ""), del("j", "\x00"), del("k", "k"), {Request: &pb.RequestOp_RequestTxn{RequestTxn: nested}}},
	}
	lock := func(start, end string, exclusive bool) LockSpan {
		return LockSpan{Span: mvcc.Span{Start: []byte(start), End: []byte(end)}, Exclusive: exclusive}
	}
	withLeases := []LockSpan{
		lock("a", "a\x00", false), lock("b", "c", false),
		lock("d", "d\x00", false), lock("e", "f", false), lock("g", "g\x00", true), lock("h", "h\x00", true), {Lease: 7},
		lock("i", "i\x00", true), {Span: mvcc.Span{Start: []byte("j")}, Exclusive: true},
		lock("n", "n\x00", false), lock("o", "o\x00", true), {Lease: 8},
	}
	keysOnly := slices.DeleteFunc(slices.Clone(withLeases), func(l LockSpan) bool { return l.Lease != 0 })
	for leases, want := range map[bool][]LockSpan{true: withLeases, false: keysOnly} {
		dst := make([]LockSpan, 0, len(want))
		if got := AppendTxnLocks(dst, txn, leases); !reflect.DeepEqual(got, want) {
			t.Errorf("leases=%t:\n got %v\nwant %v", leases, got, want)
		}
		const singleKeys = 7 // each allocates its end
		if n := testing.AllocsPerRun(10, func() { AppendTxnLocks(dst, txn, leases) }); n > singleKeys {
			t.Errorf("leases=%t: %v allocations", leases, n)
		}
	}
}
