package members

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/raftstore/transport"
)

const (
	// splitTimeout bounds the split of a region into all its parts.
	splitTimeout = 10 * time.Second
	// servingMax bounds the scheduler's requests that a node serves at a time. More are refused and repeated.
	servingMax = 64
)

// Store is the local store as the scheduler uses it. Its methods may block.
type Store interface {
	Stats(context.Context, *statspb.StatsRequest) (*statspb.StoreStats, error)
	Split(context.Context, *statspb.SplitRequest) (*statspb.SplitResponse, error)
}

// SchedulerHandlers returns the handlers of the requests from and to the scheduler. They do not block.
func (s *Service) SchedulerHandlers() map[transport.Method]handler {
	return map[transport.Method]handler{
		rpcid.StoreStats:      serve(s, s.cfg.Store.Stats),
		rpcid.AutoSplit:       serve(s, s.cfg.Store.Split),
		rpcid.SchedulerStatus: serve(s, s.localStatus),
		rpcid.ExplainRegion:   serve(s, s.localExplain),
		rpcid.HoldRegion:      serve(s, s.localHold),
	}
}

// message is a pointer to the generated struct T.
type message[T any] interface {
	*T
	proto.Message
}

func serve[T any, Req message[T], Resp proto.Message](s *Service, f func(context.Context, Req) (Resp, error)) handler {
	return func(ctx context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		req := Req(new(T))
		if err := proto.Unmarshal(payload, req); err != nil {
			reply(nil, err)
			return
		}
		select {
		case s.serving <- struct{}{}:
		default:
			reply(nil, errors.New("too many scheduler requests"))
			return
		}
		s.cfg.Go(func() {
			defer func() { <-s.serving }()
			if resp, err := f(ctx, req); err != nil {
				reply(nil, err)
			} else {
				reply(proto.Marshal(resp))
			}
		})
	}
}

// invoke calls a method that serve handles; local is its function, for this store.
func invoke[T any, Req proto.Message, Resp message[T]](ctx context.Context, s *Service, to raftid.StoreID, m transport.Method,
	local func(context.Context, Req) (Resp, error), req Req) (Resp, error) {
	if to == s.cfg.Self {
		return local(ctx, req)
	}
	data, err := proto.Marshal(req)
	if err == nil {
		data, err = s.cfg.Network.Call(ctx, to, m, data)
	}
	if err != nil {
		return nil, err
	}
	resp := Resp(new(T))
	return resp, proto.Unmarshal(data, resp)
}

// scheduleLocked starts the scheduler's part of a round.
func (r *runner) scheduleLocked(ctx context.Context, round *placement.Round) {
	for _, p := range round.Stats {
		r.startLocked(requestKey{stats: p.Store}, func() error {
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			stats, err := invoke(ctx, r.Service, p.Store, rpcid.StoreStats, r.cfg.Store.Stats, p.Request)
			if err != nil {
				r.cfg.Logger.Debug("failed to fetch store statistics", zap.Stringer("store", p.Store), zap.Error(err))
				return err
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.memory.ObserveStats(p.Store, stats)
			return nil
		})
	}
	for _, x := range round.Splits {
		r.startLocked(requestKey{split: raftid.GroupID(x.Request.Region)}, func() error {
			ctx, cancel := context.WithTimeout(ctx, splitTimeout)
			defer cancel()
			resp, err := invoke(ctx, r.Service, x.Store, rpcid.AutoSplit, r.cfg.Store.Split, x.Request)
			if err != nil {
				r.cfg.Logger.Info("failed to split a region; will retry", zap.Uint64("region", x.Request.Region), zap.Error(err))
				return err
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.memory.ObserveSplit(x.Request, resp)
			return nil
		})
	}
	for _, o := range round.Finished {
		r.metrics.countFinished(&o)
		level := zap.InfoLevel
		if o.Kind == placement.TransferLeader {
			level = zap.DebugLevel // there can be thousands, and each new leader is logged anyway
		}
		r.cfg.Logger.Log(level, "operator finished", zap.Stringer("operator", &o), zap.String("result", o.Result), zap.Duration("took", r.now()-o.Began))
	}
}
