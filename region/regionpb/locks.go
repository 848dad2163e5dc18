package regionpb

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
)

// RangeSpan translates etcd's (key, range_end): no end is the one key, an end of one zero byte is
// everything from key on, and an end that is not above key is an empty range.
func RangeSpan(key, end []byte) mvcc.Span {
	switch {
	case len(end) == 0:
		return mvcc.Key(key)
	case len(end) == 1 && end[0] == 0:
		return mvcc.Span{Start: key}
	}
	return mvcc.Span{Start: key, End: end}
}

// AppendTxnLocks appends what a transaction reads, shared, and what it may write on any branch, exclusive. With leases,
// each put is followed by its lease, shared (L2). The router locks those itself, in the region of the key.
func AppendTxnLocks(dst []LockSpan, txn *pb.TxnRequest, leases bool) []LockSpan {
	add := func(key, end []byte, exclusive bool) {
		if s := RangeSpan(key, end); !s.Empty() {
			dst = append(dst, LockSpan{Span: s, Exclusive: exclusive})
		}
	}
	for _, c := range txn.GetCompare() {
		add(c.GetKey(), c.GetRangeEnd(), false)
	}
	for _, ops := range [...][]*pb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range ops {
			switch r := op.Request.(type) {
			case *pb.RequestOp_RequestRange:
				add(r.RequestRange.GetKey(), r.RequestRange.GetRangeEnd(), false)
			case *pb.RequestOp_RequestPut:
				add(r.RequestPut.GetKey(), nil, true)
				if id := r.RequestPut.GetLease(); leases && id != 0 {
					dst = append(dst, LockSpan{Lease: id})
				}
			case *pb.RequestOp_RequestDeleteRange:
				add(r.RequestDeleteRange.GetKey(), r.RequestDeleteRange.GetRangeEnd(), true)
			case *pb.RequestOp_RequestTxn:
				dst = AppendTxnLocks(dst, r.RequestTxn, leases)
			}
		}
	}
	return dst
}
