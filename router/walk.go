package router

import (
	"iter"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// allOps yields the operations of both branches in order. A nested transaction is followed by its own.
func allOps(req *pb.TxnRequest) iter.Seq[*pb.RequestOp] {
	return func(yield func(*pb.RequestOp) bool) { walkOps(req, yield) }
}

func walkOps(req *pb.TxnRequest, yield func(*pb.RequestOp) bool) bool {
	for _, branch := range [...][]*pb.RequestOp{req.GetSuccess(), req.GetFailure()} {
		for _, op := range branch {
			if !yield(op) || !walkOps(op.GetRequestTxn(), yield) {
				return false
			}
		}
	}
	return true
}
