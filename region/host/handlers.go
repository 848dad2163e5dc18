package host

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/internal/stage"
	"braid/mvcc"
	"braid/region/regionpb"
)

// Handler answers a call from another store. It does not block.
type Handler func(ctx context.Context, from raftid.StoreID, payload []byte, reply func([]byte, error))

type replyFunc = func([]byte, error)

// Handlers returns the server's handlers by method number.
func (s *Server) Handlers() map[uint8]Handler {
	return map[uint8]Handler{
		rpcid.Write:   timed(decoding(regionpb.DecodeWriteRequest, s.handleWrite)),
		rpcid.Read:    decoding(regionpb.DecodeReadRequest, s.handleRead),
		rpcid.Lock:    decoding(regionpb.DecodeLockRequest, s.handleLock),
		rpcid.Prepare: decoding(regionpb.DecodePrepareRequest, s.handlePrepare),
		rpcid.Release: decoding(regionpb.DecodeReleaseRequest, s.handleRelease),
		rpcid.Split:   decoding(regionpb.DecodeSplitRequest, s.handleSplit),
		rpcid.Hash:    decoding(regionpb.DecodeHashRequest, s.handleHash),

		rpcid.ReadBatch: decoding(regionpb.DecodeBatch, s.handleReadBatch),
		rpcid.RenewLock: decoding(regionpb.DecodeReleaseRequest, s.handleRenew),

		rpcid.PrepareDirect: decoding(regionpb.DecodeDirectRequest, s.handlePrepareDirect),
	}
}

func decoding[R any](decode func([]byte) (R, error), handle func(context.Context, raftid.StoreID, R, replyFunc)) Handler {
	return func(ctx context.Context, from raftid.StoreID, payload []byte, reply replyFunc) {
		if req, err := decode(payload); err != nil {
			reply(nil, err)
		} else {
			handle(ctx, from, req, reply)
		}
	}
}

// timed adds stage times to the response of a write that asks for them.
func timed(write Handler) Handler {
	return func(ctx context.Context, from raftid.StoreID, payload []byte, reply replyFunc) {
		if len(payload) == 0 || payload[0] != regionpb.TimedWrite {
			write(ctx, from, payload, reply)
			return
		}
		trace := stage.Start(ctx, stage.Queue)
		write(trace, from, payload[1:], func(resp []byte, err error) {
			if err == nil {
				resp = append(regionpb.AppendStageTimes(make([]byte, 0, 24+len(resp)), trace.Finish().LeaderTimes()), resp...)
			}
			reply(resp, err)
		})
	}
}

func (s *Server) handleWrite(ctx context.Context, _ raftid.StoreID, req *regionpb.WriteRequest, reply replyFunc) {
	if _, err := s.atEpoch(req.Region, req.Epoch); err != nil {
		reply(regionpb.AppendWriteResponse(nil, nil, err))
		return
	}
	s.Write(ctx, req, func(resp *pb.TxnResponse, err error) { reply(regionpb.AppendWriteResponse(nil, resp, err)) })
}

func (s *Server) handleRead(ctx context.Context, from raftid.StoreID, req *regionpb.ReadRequest, reply replyFunc) {
	read := func(err error) {
		account := s.Memory.account(from)
		var resp *regionpb.ReadResponse
		if err == nil {
			resp, err = s.readCharged(ctx, account, req)
		}
		if err != nil && ctx.Err() != nil {
			reply(nil, err)
			return
		}
		data := encodeRead(resp, err)
		reply(data, nil)
		s.Memory.replied(ctx, account, len(data))
	}
	if req.IsLookup() {
		s.Pool.Go(read)
		return
	}
	// A replica that lags would otherwise fill the slots and the memory that all regions share.
	s.Pool.heavyAfter(ctx, func() error { return s.awaitReadable(ctx, req) }, read)
}

func (s *Server) awaitReadable(ctx context.Context, req *regionpb.ReadRequest) error {
	if r := s.Host.Served(req.Region); r != nil {
		return r.AwaitCut(ctx, req.Cut)
	}
	return errNoReplica
}

func (s *Server) handleLock(ctx context.Context, from raftid.StoreID, req *regionpb.LockRequest, reply replyFunc) {
	// Locks granted to a caller that has given up would block others until they expire.
	stop := context.AfterFunc(ctx, func() { s.Release(&regionpb.ReleaseRequest{Region: req.Region, Attempt: req.Attempt}) })
	s.Lock(from, req, func(g regionpb.LockGrant, err error) {
		stop()
		reply(regionpb.AppendLockResponse(nil, &g, err), nil)
	})
}

func (s *Server) handlePrepare(_ context.Context, _ raftid.StoreID, req *regionpb.PrepareRequest, reply replyFunc) {
	s.Prepare(req, func(rev mvcc.Revision, err error) { reply(regionpb.AppendPrepareResponse(nil, rev, err), nil) })
}

func (s *Server) handleRelease(_ context.Context, _ raftid.StoreID, req *regionpb.ReleaseRequest, reply replyFunc) {
	s.Release(req)
	reply(nil, nil)
}

func (s *Server) handleRenew(_ context.Context, _ raftid.StoreID, req *regionpb.ReleaseRequest, reply replyFunc) {
	s.Renew(req)
	reply(nil, nil)
}

func (s *Server) handleSplit(_ context.Context, _ raftid.StoreID, req *regionpb.SplitRequest, reply replyFunc) {
	s.Split(req, func(err error) { reply(regionpb.AppendSplitResponse(nil, err)) })
}

func (s *Server) handleHash(ctx context.Context, _ raftid.StoreID, req *regionpb.HashRequest, reply replyFunc) {
	s.Pool.Heavy(ctx, func(err error) {
		var resp regionpb.HashResponse
		if err == nil {
			resp, err = s.hashPage(ctx, req)
		}
		reply(regionpb.AppendHashResponse(nil, &resp, err))
	})
}
