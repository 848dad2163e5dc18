package gateway

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"braid/gateway/admission"
	"braid/gateway/auth"
)

// Limiter applies the limits of key prefixes to key-value requests (docs/design/limits.md). Its contexts carry the
// request's permit, and key is the request's first.
type Limiter interface {
	// Active reports whether there is any limit. If not, the other methods need not be called.
	Active() bool
	// Flow returns the key's longest limited prefix and its weight, if any.
	Flow(key []byte) (prefix []byte, weight int64)
	// Check refuses a write that would grow a full prefix.
	Check(ctx context.Context, req proto.Message) error
	// Done counts a request that may have taken effect, or one response of a stream.
	Done(key []byte, req, resp proto.Message)

	Rater
}

// Rater is the part of a Limiter that gives prefixes a rate, which the gateway then enforces. Its owner keeps
// the shares current through Backlog.
type Rater interface {
	// Rate returns a charge with the key's Tenant, Flow, Pattern, Share and Weight, if the key has a rate.
	Rate(key []byte) (charge admission.Charge, rated bool)
	// Permit checks the permit of a request.
	Permit(ctx context.Context) error
}

func (s *Server) limited() bool { return s.cfg.Limiter.Active() }

// fromTool reports whether a request is exempt from rates. The backup role exempts only reads.
func (s *Server) fromTool(ctx context.Context, writes bool) bool {
	if len(metadata.ValueFromIncomingContext(ctx, admission.ToolMetadata)) == 0 {
		return false
	}
	if writes {
		return s.check(ctx, asks.admin) == nil
	}
	return s.check(ctx, rootOr(auth.Backup)) == nil
}

// applyLimits sets the weight and the bill of a key-value request, and returns its flow.
func (s *Server) applyLimits(req proto.Message, r *slot) []byte {
	key, _ := firstKey(req)
	flow := admission.FlowOf(key)
	if key == nil || !s.limited() {
		return flow
	}
	r.Bill = billOf(s.cfg.Limiter, req)
	var prefix []byte
	prefix, r.Weight = s.cfg.Limiter.Flow(key)
	if len(prefix) > len(flow) {
		return prefix
	}
	return flow
}

// EachWrite calls visit with each put or delete of a request, in all branches, until it fails.
func EachWrite(req proto.Message, visit func(*pb.PutRequest, *pb.DeleteRangeRequest) error) error {
	switch r := req.(type) {
	case *pb.PutRequest:
		return visit(r, nil)
	case *pb.DeleteRangeRequest:
		return visit(nil, r)
	case *pb.TxnRequest:
		for _, branch := range [...][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
			for _, op := range branch {
				if err := EachWrite(requestOf(op), visit); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
