package router

import (
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/budget"
	"braid/region/regionpb"
)

// Txn executes a transaction. One that cannot write is evaluated at a read point, over any number
// of regions, without locks. Headers hold only revisions.
func (r *Router) Txn(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	reads := onlyReads(req)
	if !reads && !namesRevision(req) {
		return retryIfRelease(ctx, r.backoff(), req, func() (*pb.TxnResponse, error) {
			return r.write(ctx, &regionpb.WriteRequest{Txn: req, IfWrites: compares(req)})
		})
	}
	rctx, cancel := r.deadline(ctx)
	defer cancel()
	var resp *pb.TxnResponse
	var err error
	if reads {
		resp, err = r.readTxn(rctx, req)
	} else {
		resp, err = r.writeAtPoint(rctx, req)
	}
	if err != nil {
		return nil, settle(ctx, err)
	}
	return resp, nil
}

// Put stores one key. The response's header holds only the revision.
func (r *Router) Put(ctx context.Context, req *pb.PutRequest) (*pb.PutResponse, error) {
	tresp, err := r.write(ctx, regionpb.NewPut(req))
	if err != nil {
		return nil, err
	}
	resp := only(tresp).GetResponsePut()
	if resp == nil {
		return nil, fmt.Errorf("%w: a put was answered by something else", errInvalid)
	}
	resp.Header = tresp.Header
	return resp, nil
}

// DeleteRange deletes the keys of a range, at one revision. The response's header holds only the
// revision.
func (r *Router) DeleteRange(ctx context.Context, req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	tresp, err := r.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{
		{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: req}},
	}})
	if err != nil {
		return nil, err
	}
	resp := only(tresp).GetResponseDeleteRange()
	if resp == nil {
		return nil, fmt.Errorf("%w: a range deletion was answered by something else", errInvalid)
	}
	resp.Header = tresp.Header
	return resp, nil
}

// only returns the one response of a transaction of one operation, nil if it is not one.
func only(resp *pb.TxnResponse) *pb.ResponseOp {
	if len(resp.Responses) != 1 {
		return nil
	}
	return resp.Responses[0]
}

// write executes a write within the request timeout.
func (r *Router) write(ctx context.Context, w *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	rctx, cancel := r.deadline(ctx)
	defer cancel()
	resp, err := r.propose(rctx, w)
	if err != nil {
		return nil, settle(ctx, err)
	}
	return resp, nil
}

// writeAtPoint executes a transaction that writes, and reads at a revision in between: it needs a
// leader that knows of every revision the client can know of (C5).
func (r *Router) writeAtPoint(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	p, err := r.readPoint(ctx)
	if err != nil {
		return nil, err
	}
	return r.propose(ctx, &regionpb.WriteRequest{Txn: req, Cut: p.cut})
}

// An overloaded leader can hold a write for seconds, and then refuse it because of a split or a transfer. The next may
// hold it as long, and the sum would end in a timeout with an unknown outcome. So a refusal that took more than the
// request timeout divided by heldDivisor restarts that timeout.
const heldDivisor, timeoutRestartsMax = 8, 2

// errWrites says that a transaction takes a branch that may write.
var errWrites = errors.New("router: the transaction writes")

// readTxn evaluates a transaction at one read point; with errWrites when it takes a branch that may write.
func (r *Router) readTxn(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	serializable := serializableTxn(req)
	var resp *pb.TxnResponse
	err := r.at(ctx, serializable, spans(nil, req), func(ctx context.Context, p point) (err error) {
		resp, err = budget.Build(ctx, budget.From(ctx), func() (*pb.TxnResponse, error) { return r.evaluateUnlocked(ctx, p, req) })
		return err
	})
	return resp, err
}

// path is the way a transaction takes: all compares, nested ones too, are decided on the state
// before it, so it is known before the first operation runs.
type path struct {
	succeeded bool
	ops       []*pb.RequestOp
	nested    []*path // one for each operation of ops that is a transaction, in order
	got       ahead   // whole keys that were compared and that some operation gets
}

// decide finds the way that a transaction takes, and returns what it read for that, together with w.
func (r *Router) decide(ctx context.Context, p point, w wanted, req *pb.TxnRequest) (*path, ahead, error) {
	w.compares(req)
	a, err := r.reader.readAhead(ctx, p.view(p.rev), w)
	if err != nil {
		return nil, nil, err
	}
	first := r.reader.readFirstPages(ctx, appendCompareScans(nil, p.view(p.rev), req))
	way, err := r.follow(ctx, p, a, first, req)
	return way, a, err
}

func (r *Router) follow(ctx context.Context, p point, a ahead, first firstPages, req *pb.TxnRequest) (*path, error) {
	ok, err := r.reader.compares(ctx, p.view(p.rev), a, first, req.Compare)
	if err != nil {
		return nil, err
	}
	way := &path{succeeded: ok, ops: req.Failure}
	if ok {
		way.ops = req.Success
	}
	for _, op := range way.ops {
		if o, is := op.Request.(*pb.RequestOp_RequestTxn); is {
			n, err := r.follow(ctx, p, a, first, o.RequestTxn)
			if err != nil {
				return nil, err
			}
			way.nested = append(way.nested, n)
		}
	}
	return way, nil
}

// writes says whether anything on the way taken may write.
func (w *path) writes() bool {
	for _, op := range w.ops {
		switch op.Request.(type) {
		case *pb.RequestOp_RequestPut, *pb.RequestOp_RequestDeleteRange:
			return true
		}
	}
	return slices.ContainsFunc(w.nested, (*path).writes)
}
