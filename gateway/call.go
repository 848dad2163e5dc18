package gateway

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"braid/gateway/auth"
	"braid/internal/budget"
	"braid/internal/stage"
	"braid/pd/pdpb"
	"braid/router"
)

// registrar registers services so that each unary request is a call. Interceptors would run too late to admit a
// request before it is read.
type registrar struct {
	s *Server
	// rootOnly is for services that only root may call, unless Config names others. They need not know of users.
	rootOnly bool
}

// RegisterService implements grpc.ServiceRegistrar.
func (r registrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	s, prefix := r.s, "/"+desc.ServiceName+"/"
	if r.rootOnly {
		s.rootOnly = append(s.rootOnly, prefix)
	}
	wrapped := *desc
	wrapped.Methods = slices.Clone(desc.Methods)
	for i, d := range desc.Methods {
		name := prefix + d.MethodName
		m := &method{
			s: s, name: name, handler: d.Handler, rootOnly: r.rootOnly, locks: usesLocks(name),
			counters: s.rpcs.declare(desc.ServiceName, grpc.MethodInfo{Name: d.MethodName}), times: s.metrics.times[name],
		}
		wrapped.Methods[i].Handler = m.serve
	}
	for _, d := range desc.Streams {
		info := grpc.MethodInfo{Name: d.StreamName, IsClientStream: d.ClientStreams, IsServerStream: d.ServerStreams}
		s.streams[prefix+d.StreamName] = s.rpcs.declare(desc.ServiceName, info)
	}
	s.grpc.RegisterService(&wrapped, impl)
}

// method is what the calls of a unary method have in common.
type method struct {
	s               *Server
	name            string
	handler         grpc.MethodHandler
	rootOnly, locks bool
	counters        *rpcCounters
	times           *requestTimes // nil outside the KV service
}

// call is the gateway's state for one unary request, in one allocation, and the context of its handler. It is not
// reused, because a region may hold its trace after the client has given up.
type call struct {
	// Context is gRPC's, wrapped by begin in the account and the trace.
	context.Context
	*method

	in      receiver
	req     any // nil until it has been read
	began   time.Time
	took    time.Duration // set by finish
	running bool          // it has passed checkCall
	memory  budget.Context
	trace   stage.Trace
	permit  router.PermitContext
	early   router.PermitContext // the Limiter's, whose timers may still read it when permit is set
	slot    slot
	// leasesPermitted is the view under which the leases of its puts have passed their check.
	leasesPermitted atomic.Pointer[auth.View]
}

type callKey struct{}

// Value implements context.Context.
func (c *call) Value(key any) any {
	if _, ok := key.(callKey); ok {
		return c
	}
	return c.Context.Value(key)
}

// callOf returns the call of a unary method's handler.
func callOf(ctx context.Context) *call { return ctx.Value(callKey{}).(*call) }

// serve is the method's grpc.MethodHandler. The generated handler calls begin to decode, and then the service.
func (m *method) serve(srv any, ctx context.Context, _ func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
	c := &call{Context: ctx, method: m, in: receiver{s: m.s, ctx: ctx, single: true, unary: true}}
	defer c.in.release()
	user := m.s.auditedUser(ctx, m.name)
	resp, err := m.handler(srv, c, c.begin, interceptor)
	if err == nil {
		err = c.readmit(ctx)
	}
	if c.req != nil {
		m.s.audit(ctx, user, m.name, c.req, resp, err)
	}
	if c.running {
		resp, err = c.finish(resp, err)
	}
	if observe := m.s.cfg.ObserveKV; observe != nil && m.times != nil {
		observe(m.name, c.took, err)
	}
	if c.req != nil {
		m.counters.sent.Inc()
		m.counters.end(c.began, err)
	}
	return resp, err
}

// begin reads and checks the request.
func (c *call) begin(req any) error {
	s, ctx := c.s, c.Context
	if err := c.in.receive(req); err != nil {
		return err
	}
	c.req, c.began = req, c.counters.begin()
	c.counters.received.Inc()
	s.requests.Add(1)
	if c.locks {
		c.in.release() // the call waits for other clients, whose requests may need the memory
	}
	if err := s.checkCall(ctx, "unary", c.name, req); err != nil {
		return err
	}
	if c.locks {
		ctx = s.loss.bound(s.asSender(ctx), c.name)
	}
	if put, ok := req.(*pb.PutRequest); !ok || put.PrevKv {
		c.memory.Context = ctx
		s.openAccount(ctx, &c.memory.Account, req)
		ctx = &c.memory
	}
	startStages(ctx, &c.trace, req)
	c.Context, c.running = &c.trace, true
	return nil
}

// finish records the handler's result, and returns what gRPC is to send.
func (c *call) finish(resp any, err error) (any, error) {
	s, ctx := c.s, c.in.ctx
	if c.locks {
		err = s.loss.explain(ctx, c.name, err)
	}
	if req, ok := c.req.(proto.Message); ok && c.times != nil && c.slot.taken {
		c.account(req, resp, err)
	}
	c.slot.leave(s.limits, err)
	stages := c.trace.Finish()
	exportStages(ctx, c.req, stages)
	c.took = stages.Took
	c.times.observe(stages.Took, err)
	// Administrative calls, such as the doctor's, wait by design.
	if stages.Took > s.cfg.WarnDuration && !c.rootOnly {
		s.metrics.slow.Inc()
		s.logSlow(ctx, s.cfg.Auth.User(ctx), c.name, c.req, resp, stages, err)
	}
	if c.memory.Context == nil {
		return resp, err
	}
	defer c.memory.Account.Reset()
	if err != nil {
		return resp, err
	}
	return s.chargeResponse(ctx, &c.memory.Account, c.req, resp)
}

// account reports a key-value request that was admitted to usage, its quotas and its rates.
func (c *call) account(req proto.Message, resp any, err error) {
	s := c.s
	s.observeKey(req, &c.slot)
	result, _ := resp.(proto.Message)
	s.observeUnits(req, result)
	if s.limited() && (err == nil || !served(err)) {
		key, _ := firstKey(req)
		s.cfg.Limiter.Done(key, req, result)
	}
	switch bill := c.slot.Bill; {
	case bill == nil:
	case err == nil:
		measure(s.cfg.Limiter, bill, req, result)
	default:
		bill.Failed = failedEarly(err)
	}
}

// failedEarly reports whether an error shows that a request did little work. A list that was refused, or
// whose revision is compacted, must not pay for what its flow's lists usually return.
func failedEarly(err error) bool { return served(err) && !errors.Is(err, errResponseTooLarge) }

// permitted returns the context in which the router executes a key-value request.
func (c *call) permitted(ctx context.Context) context.Context {
	c.permit = router.PermitContext{Context: ctx, Permitter: c}
	return &c.permit
}

// forLimiter is permitted for the calls of Config.Limiter.
func (c *call) forLimiter() context.Context {
	if c.early.Permitter == nil {
		c.early = router.PermitContext{Context: c, Permitter: c}
	}
	return &c.early
}

// Permit implements router.Permitter.
func (c *call) Permit(ctx context.Context, least pdpb.Fence) (pdpb.Fence, error) {
	return c.s.checkPermit(ctx, least, func(a asks) error {
		err := c.authorize(a)
		if req, ok := c.req.(proto.Message); ok && err == nil && noLimitsIn(req) != nil && a.admin() != nil {
			return errSpansLimits
		}
		return err
	})
}
