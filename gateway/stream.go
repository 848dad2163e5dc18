package gateway

import (
	"cmp"
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Clients reopen a stream after Unavailable.
var errStreamBusy = status.Error(codes.Unavailable, "braid: too many large requests; reopen the stream later")

// streamCall is the gateway's state for one streaming call.
type streamCall struct {
	grpc.ServerStream
	ctx      context.Context
	in       receiver
	counters *rpcCounters
	ends     context.Context // see Guard.Watches; may be nil
	req      any             // of a method with a single request, once it has been read
}

// serveStream intercepts every streaming method, and those that do not exist.
func (s *Server) serveStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	ctx, name := ss.Context(), info.FullMethod
	c := &streamCall{ss, ctx, receiver{s: s, ctx: ctx, single: !info.IsClientStream}, s.streams[name], nil, nil}
	if c.counters == nil {
		c.counters = s.rpcs.unknown()
	}
	began, user := c.counters.begin(), s.auditedUser(ctx, name)
	defer c.guard(s.cfg.Guard, s.sendsData(info))()
	err := s.checkCall(ctx, "stream", name, nil)
	if err == nil {
		if usesLocks(name) {
			c.ctx = s.asSender(ctx)
		}
		c.ctx = s.loss.bound(c.ctx, name)
		err = handler(srv, c)
		err = cmp.Or(c.ended(), s.loss.explain(ctx, name, err))
	} else if name == pb.Watch_Watch_FullMethodName && !requiresLeader(ctx) {
		c.delayRefusal(s.stopping)
	}
	if s.streams[name] != nil {
		s.audit(ctx, user, name, c.req, nil, err)
	}
	c.counters.end(began, err)
	return err
}

// refusalDelay is as long as clientv3's longest pause between two watch streams.
const refusalDelay = 100 * time.Millisecond

// delayRefusal paces python-etcd3, which opens its next watch stream at once, even if it has no watch.
func (c *streamCall) delayRefusal(stopping <-chan struct{}) {
	select {
	case <-time.After(refusalDelay):
	case <-c.ctx.Done():
	case <-stopping:
	}
}

func (c *streamCall) Context() context.Context { return c.ctx }

// RecvMsg charges a request only while it arrives, because a stream lasts as long as its client likes.
func (c *streamCall) RecvMsg(m any) error {
	err := c.in.receive(m)
	c.in.release()
	c.counters.received.Inc()
	c.in.s.requests.Add(1)
	if c.in.single && err == nil {
		c.req = m
	}
	if !c.in.single && errors.Is(err, rpctypes.ErrTooManyRequests) {
		return errStreamBusy
	}
	return err
}

func (c *streamCall) SendMsg(m any) error {
	if err := c.ended(); err != nil {
		return err
	}
	defer c.counters.sent.Inc()
	return c.ServerStream.SendMsg(m)
}
