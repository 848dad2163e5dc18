package gateway

import (
	"bytes"
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/protobuf/proto"

	"braid/mvcc"
)

// LimitsPrefix begins the keys that hold limits. Only root may change them, whatever a role grants.
const LimitsPrefix = "__braid/limits/"

var limitsSpan = mvcc.Span{Start: []byte(LimitsPrefix), End: []byte("__braid/limits0")}

// errSpansLimits refuses a deletion that the user's roles allow, unless it finds no limit.
var errSpansLimits = fmt.Errorf("%w: the range may hold limits", etcdauth.ErrPermissionDenied)

// reservedKey lets only root change a limit.
func (a asks) reservedKey(key []byte) error {
	if bytes.HasPrefix(key, limitsSpan.Start) {
		return a.admin()
	}
	return nil
}

// noLimitsIn returns comparisons that hold if a request's deletions cover no limit, or nil if they cannot cover one.
func noLimitsIn(req proto.Message) (compares []*pb.Compare) {
	_ = EachWrite(req, func(_ *pb.PutRequest, r *pb.DeleteRangeRequest) error { // never fails
		if span := (mvcc.Span{Start: r.GetKey(), End: r.GetRangeEnd()}); len(span.End) > 0 {
			if bytes.Equal(span.End, []byte{0}) {
				span.End = nil
			}
			if span = span.Intersect(limitsSpan); !span.Empty() {
				compares = append(compares, &pb.Compare{Key: span.Start, RangeEnd: span.End, TargetUnion: &pb.Compare_Version{}})
			}
		}
		return nil
	})
	return compares
}

// sparingLimits runs an operation that errSpansLimits has refused, on condition that it deletes no limit. A cluster
// without limits thus behaves like etcd.
func (c *call) sparingLimits(ctx context.Context, op *pb.RequestOp) (*pb.TxnResponse, error) {
	ctx = c.s.permit(ctx, c.authorize)
	resp, err := c.s.cfg.KV.Txn(ctx, &pb.TxnRequest{Compare: noLimitsIn(requestOf(op)), Success: []*pb.RequestOp{op}})
	if err == nil && !resp.Succeeded {
		err = etcdauth.ErrPermissionDenied
	}
	return resp, err
}
