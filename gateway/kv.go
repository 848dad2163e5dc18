package gateway

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/router"
)

// kvServer is etcd's KV service. Each method checks, is admitted, executes on the goroutine that
// gRPC gave it, and completes the header.
type kvServer struct {
	s *Server
	// New methods of the service must not compile unnoticed.
	pb.UnsafeKVServer
}

func (k *kvServer) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	c := callOf(ctx)
	if err := checkRange(r); err != nil {
		return nil, err
	}
	if err := c.admitKeys(r); err != nil {
		return nil, err
	}
	resp, err := k.s.cfg.KV.Range(c.permitted(ctx), r)
	if err != nil {
		return nil, toStatus(err)
	}
	k.s.metrics.ranges.Inc()
	k.s.header.fill(resp.Header)
	return resp, nil
}

func (k *kvServer) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	if err := checkRangeStream(r); err != nil {
		return err
	}
	access := &streamAccess{users: k.s.cfg.Auth, req: r}
	ctx := k.s.permit(stream.Context(), access.permit)
	place := &slot{flow: toolFlow}
	defer k.s.observeKey(r, place)
	rate := &streamRate{s: k.s, req: r, exempt: k.s.fromTool(ctx, false)}
	if err := rate.await(ctx, place, false); err != nil {
		return toStatus(err)
	}
	defer rate.settle()
	return toStatus(k.s.streamRange(ctx, r, stream, place, rate, access))
}

func (s *Server) sizer() sizer { return newSizer(s.cfg.Cluster.MemberID()) }

func (k *kvServer) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	c := callOf(ctx)
	ctx, err := c.admitWrite(ctx, r, costOfPut(r), checkPut(r))
	if err != nil {
		return nil, err
	}
	resp, err := k.s.cfg.KV.Put(c.permitted(ctx), r)
	if err != nil {
		return nil, c.writeStatus(ctx, err)
	}
	k.s.metrics.countPut(r)
	k.s.header.fill(resp.Header)
	return resp, nil
}

func (k *kvServer) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	c := callOf(ctx)
	ctx, err := c.admitWrite(ctx, r, 0, checkDelete(r))
	if err != nil {
		return nil, err
	}
	resp, err := k.s.cfg.KV.DeleteRange(c.permitted(ctx), r)
	if errors.Is(err, errSpansLimits) {
		var outer *pb.TxnResponse
		if outer, err = c.sparingLimits(ctx, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}); err == nil {
			resp = outer.Responses[0].GetResponseDeleteRange()
			resp.Header = outer.Header
		}
	}
	if err != nil {
		return nil, toStatus(err)
	}
	k.s.metrics.deletes.Inc()
	k.s.header.fill(resp.Header)
	return resp, nil
}

func (k *kvServer) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	c, invalid := callOf(ctx), checkTxn(r, k.s.cfg.MaxTxnOps)
	var err error
	if invalid == nil && router.ReadOnly(r) { // never proposed in etcd, so its size is not limited
		err = c.admitKeys(r)
	} else {
		ctx, err = c.admitWrite(ctx, r, cost(r), invalid)
	}
	if err != nil {
		return nil, err
	}
	resp, err := k.s.cfg.KV.Txn(c.permitted(ctx), r)
	if errors.Is(err, errSpansLimits) {
		var outer *pb.TxnResponse
		if outer, err = c.sparingLimits(ctx, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}); err == nil {
			resp = outer.Responses[0].GetResponseTxn()
			resp.Header = outer.Header
		}
	}
	if err != nil {
		return nil, c.writeStatus(ctx, err)
	}
	k.s.metrics.countTxn(r, resp)
	k.s.header.fill(resp.Header)
	return resp, nil
}

func (k *kvServer) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	if err := callOf(ctx).admit(compactionFlow); err != nil {
		return nil, err
	}
	if err := k.s.confirmed(ctx, all(asks.admin, asks.sound)); err != nil {
		return nil, toStatus(err)
	}
	resp, err := k.s.cfg.KV.Compact(ctx, r)
	if err != nil {
		return nil, toStatus(err)
	}
	k.s.header.fill(resp.Header)
	return resp, nil
}
