package gateway

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/gateway/admission"
)

// Limiter applies the limits of key prefixes to key-value requests (docs/design/limits.md). Its contexts carry the
// request's permit, and key is the request's first.
type Limiter interface {
	// Active reports whether there is any limit. If not, the other methods need not be called.
	Active() bool
	// Flow waits until the key's rate allows so many units. It returns the longest limited prefix and the weight, if any.
	Flow(ctx context.Context, key []byte, units int64) (prefix []byte, weight int64, err error)
	// Check refuses a write that would grow a full prefix.
	Check(ctx context.Context, req proto.Message) error
	// Done counts a request that may have taken effect, or one response of a stream.
	Done(key []byte, req, resp proto.Message)
}

func (s *Server) limited() bool { return s.cfg.Limiter != nil && s.cfg.Limiter.Active() }

// limitedFlow waits for a request's rate, sets its weight, and returns its flow. ctx carries its permit.
func (s *Server) limitedFlow(ctx context.Context, key []byte, r *slot) (flow []byte, err error) {
	units, began := max(r.Units, 1), time.Since(clockOrigin)
	if r.Vital {
		units = 0
	}
	flow, r.Weight, err = s.cfg.Limiter.Flow(ctx, key, units)
	r.waited = time.Since(clockOrigin) - began
	if usual := admission.FlowOf(key); len(usual) > len(flow) {
		flow = usual
	}
	return flow, toStatus(err)
}

// ratedChunks makes a stream pay for each chunk, and wait for its rate before the next.
func (s *Server) ratedChunks(ctx context.Context, key []byte, send func(*pb.RangeResponse) error) func(*pb.RangeResponse) error {
	return func(chunk *pb.RangeResponse) error {
		if !s.limited() {
			return send(chunk)
		}
		s.cfg.Limiter.Done(key, nil, chunk)
		last := chunk.Header != nil
		if err := send(chunk); err != nil || last {
			return err
		}
		_, _, err := s.cfg.Limiter.Flow(ctx, key, 1)
		return err
	}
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
