package gateway

import (
	"cmp"
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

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
	if err := checkRange(r); err != nil {
		return nil, err
	}
	if !k.s.limits.enter(0) {
		return nil, rpctypes.ErrTooManyRequests
	}
	defer k.s.limits.leave(0)
	resp, err := k.s.cfg.KV.Range(k.s.permit(ctx, func(a asks) error { return a.read(r.Key, r.RangeEnd) }), r)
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
	if !k.s.limits.enter(0) {
		return rpctypes.ErrTooManyRequests
	}
	defer k.s.limits.leave(0)
	k.s.metrics.ranges.Inc()
	ctx := k.s.permit(stream.Context(), func(a asks) error { return a.read(r.Key, r.RangeEnd) })
	return toStatus(k.s.streamRange(ctx, r, stream))
}

// writeSlot is a write's place among the requests in flight, and its claim on the disk.
type writeSlot struct {
	s       *Server
	size    int
	ctx     context.Context // for the rest of the request
	client  context.Context
	cancel  context.CancelFunc // of ctx; nil unless the write had to wait
	unclaim func()
}

// admit takes a write's place among the requests in flight before anything can block. cost is how much the write
// may grow the data, and invalid the result of its static check. Errors have the same precedence as in etcd.
// Without an error, the caller must leave the slot.
func (s *Server) admit(ctx context.Context, r proto.Message, cost int64, invalid error) (writeSlot, error) {
	w := writeSlot{s: s, size: s.sizer().write(r), ctx: ctx, client: ctx}
	if !s.limits.enter(w.size) {
		return w, cmp.Or(invalid, rpctypes.ErrTooManyRequests)
	}
	err := cmp.Or(w.claimSpace(cost), invalid)
	if err == nil && w.size > s.cfg.MaxRequestBytes {
		err = rpctypes.ErrGRPCRequestTooLarge
	}
	if err != nil {
		w.leave()
	}
	return w, err
}

// status is toStatus for an error of the admitted write.
func (w *writeSlot) status(err error) error {
	if errors.Is(err, context.Canceled) {
		err = timeUp(err, w.ctx, w.client)
	}
	return toStatus(err)
}

func (w *writeSlot) leave() {
	if w.unclaim != nil {
		w.unclaim()
	}
	if w.cancel != nil {
		w.cancel()
	}
	w.s.limits.leave(w.size)
}

func (s *Server) sizer() sizer { return newSizer(s.cfg.Cluster.MemberID()) }

func (k *kvServer) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	w, err := k.s.admit(ctx, r, costOfPut(r), checkPut(r))
	if err != nil {
		return nil, err
	}
	defer w.leave()
	resp, err := k.s.cfg.KV.Put(k.s.permit(w.ctx, all(asks.room, func(a asks) error { return a.put(r) })), r)
	if err != nil {
		return nil, w.status(err)
	}
	k.s.metrics.countPut(r)
	k.s.header.fill(resp.Header)
	return resp, nil
}

func (k *kvServer) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	w, err := k.s.admit(ctx, r, 0, checkDelete(r))
	if err != nil {
		return nil, err
	}
	defer w.leave()
	resp, err := k.s.cfg.KV.DeleteRange(k.s.permit(ctx, all(asks.sound, func(a asks) error { return a.delete(r) })), r)
	if err != nil {
		return nil, toStatus(err)
	}
	k.s.metrics.deletes.Inc()
	k.s.header.fill(resp.Header)
	return resp, nil
}

func (k *kvServer) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	growth, invalid := cost(r), checkTxn(r, k.s.cfg.MaxTxnOps)
	w, alarms := writeSlot{s: k.s, ctx: ctx, client: ctx}, asks.sound
	if growth > 0 {
		alarms = asks.room
	}
	if invalid == nil && router.ReadOnly(r) { // never proposed in etcd, so its size is not limited
		alarms = func(asks) error { return nil }
		if !k.s.limits.enter(0) {
			return nil, rpctypes.ErrTooManyRequests
		}
	} else {
		var err error
		if w, err = k.s.admit(ctx, r, growth, invalid); err != nil {
			return nil, err
		}
	}
	defer w.leave()
	resp, err := k.s.cfg.KV.Txn(k.s.permit(w.ctx, all(alarms, func(a asks) error { return a.txn(r) })), r)
	if err != nil {
		return nil, w.status(err)
	}
	k.s.metrics.countTxn(r, resp)
	k.s.header.fill(resp.Header)
	return resp, nil
}

func (k *kvServer) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	if !k.s.limits.enter(0) {
		return nil, rpctypes.ErrTooManyRequests
	}
	defer k.s.limits.leave(0)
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
