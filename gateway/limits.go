package gateway

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/gateway/admission"
	"braid/gateway/auth"
	"braid/gateway/internal/locks"
	"braid/router"
)

// The flows of requests without a key, and of Braid's own tools. No key's flow has these names, since they do not end in a slash.
var (
	leaseFlow      = []byte("(leases)")
	compactionFlow = []byte("(compaction)")
	toolFlow       = []byte("(tools)")
)

// refusalWithin times the patience bounds how long a client waits for a refusal, which overload delays.
const refusalWithin = 4

// limits admits the key-value and lease requests of a gateway (docs/design/overload.md).
type limits struct {
	gate     *admission.Gate
	patience time.Duration
	waits    prometheus.Histogram
	refusals *prometheus.CounterVec
	refused  atomic.Uint64
}

func newLimits(cfg *Config) *limits {
	return &limits{
		gate:     admission.NewGate(admission.Limits{Requests: int64(cfg.MaxInFlight), Bytes: cfg.MaxInFlightBytes, RoundTripMax: cfg.ElectionTimeout / 4}),
		patience: memoryWait(cfg),
		waits:    newHistogram("braid_admission_wait_seconds", "Time that writes waited at the gateway, for those that had to.", .001, 14),
		refusals: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "braid_admission_refused_total", Help: "Requests that the gateway refused because they had waited too long, or because it was full."}, []string{"reason"}),
	}
}

func (l *limits) collectors() []prometheus.Collector {
	gauge := func(name, help string, value func(admission.Stats) float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return value(l.gate.Stats()) })
	}
	l.refusals.WithLabelValues("waited")
	l.refusals.WithLabelValues("full")
	return []prometheus.Collector{
		l.waits, l.refusals,
		gauge("etcd_server_proposals_pending", "The current number of requests that wait or are being executed.", func(s admission.Stats) float64 { return float64(s.Requests) }),
		gauge("braid_admission_waiting", "Writes that wait at the gateway.", func(s admission.Stats) float64 { return float64(s.Waiting) }),
		gauge("braid_admission_window_units", "Work that may be in flight: one unit for each write operation and each 4 KiB.", func(s admission.Stats) float64 { return float64(s.Window) }),
	}
}

// Overload describes the writes that wait at a gateway.
type Overload struct {
	Waiting int
	// Prefix has the longest queue, whose first write has waited for Wait. It is empty for keys without a slash.
	Prefix string
	Wait   time.Duration
	// Refused counts the requests that were refused since the start.
	Refused uint64
}

// Backlog reports on the writes that wait at a gateway. The zero value has none.
type Backlog struct{ limits *limits }

// Backlog returns the server's.
func (s *Server) Backlog() Backlog { return Backlog{s.limits} }

// Overload returns the current state. Writes that wait for a region without progress are left out.
func (b Backlog) Overload() Overload {
	if b.limits == nil {
		return Overload{}
	}
	stats := b.limits.gate.Stats()
	return Overload{Waiting: stats.Excess, Prefix: stats.Flow, Wait: stats.Wait, Refused: b.limits.refused.Load()}
}

// TakeDeferred is admission.Queue.TakeDeferred. Only one caller may use it.
func (b Backlog) TakeDeferred() map[uint64]int64 {
	if b.limits == nil {
		return nil
	}
	return b.limits.gate.TakeDeferred()
}

// TakeUse is admission.Queue.TakeUse. Only one caller may use it.
func (b Backlog) TakeUse() []admission.Use {
	if b.limits == nil {
		return nil
	}
	return b.limits.gate.TakeUse()
}

// SetShares is admission.Queue.SetShares.
func (b Backlog) SetShares(shares map[string]float64) {
	if b.limits != nil {
		b.limits.gate.SetShares(shares)
	}
}

// waitBounds returns how long a request may wait to start, and for how much longer its refusal may be delayed.
func (l *limits) waitBounds(ctx context.Context, s *slot) (patience, slack time.Duration) {
	patience = l.patience - s.waited
	refusal := refusalWithin*l.patience - s.waited
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = s.clientDeadline
	}
	if !deadline.IsZero() {
		left := time.Until(deadline)
		usable := refusal
		if s.Units > 0 {
			// A write that its client's deadline interrupts has an unknown outcome, so it needs time to finish.
			usable = max(left/2, left-l.patience/3)
		} else if s.Bill != nil {
			// A read may use nearly all of its time. The rest lets a refusal reach its client, and be counted.
			usable = left * 9 / 10
		}
		patience = min(patience, usable)
		// gRPC sends a timeout, which starts only when the request is read. An overloaded node may read it late,
		// so a third of it is kept as a margin.
		timeout := s.waited + left
		refusal = min(refusal, usable, left-timeout/3)
	}
	return patience, max(refusal-patience, 0)
}

// enter waits until a request may start. The gate's Leave must follow if it succeeds.
func (l *limits) enter(ctx context.Context, flow []byte, s *slot) error {
	r := &s.Request
	patience, slack := l.waitBounds(ctx, s)
	r.Slack = slack
	waited, err := l.gate.Enter(ctx, flow, r, patience)
	s.waited += waited
	l.observeWait(r, waited)
	if !errors.Is(err, admission.ErrRefused) {
		return err
	}
	l.countRefusal(r)
	return rpctypes.ErrTooManyRequests
}

// observeWait and countRefusal leave out the effects of rates, which are no sign of overload and have their own metrics.
func (l *limits) observeWait(r *admission.Request, waited time.Duration) {
	if waited > 0 && (r.Bill == nil || !r.Bill.Throttled()) {
		l.waits.Observe(waited.Seconds())
	}
}

func (l *limits) countRefusal(r *admission.Request) {
	if r.Bill != nil && r.Bill.Throttled() && !r.Bill.Paid() {
		return
	}
	reason := "full"
	if r.State() == admission.Expired {
		reason = "waited"
	}
	l.refusals.WithLabelValues(reason).Inc()
	l.refused.Add(1)
}

// slot is a call's place among the requests in flight, and a write's claim on the disk.
type slot struct {
	admission.Request
	waited  time.Duration // for its upload, its rates and the window, which share one patience
	taken   bool
	writes  bool
	grows   bool // it puts a key
	unclaim func()
	cancel  context.CancelFunc // of the timeout of a write that had to wait
	regions KV
	key     []byte // a write's first
	flow    []byte // of a stream
	// clientDeadline bounds the wait of a request that has no deadline because it outlasts its client.
	clientDeadline time.Time
}

// Locate implements admission.Locator.
func (s *slot) Locate() uint64 { return uint64(s.regions.RegionOf(s.key)) }

// leave takes the call's result.
func (s *slot) leave(l *limits, err error) {
	if s.unclaim != nil {
		s.unclaim()
	}
	if s.cancel != nil {
		s.cancel()
	}
	if s.taken {
		l.gate.Leave(&s.Request, served(err))
	}
}

// observeKey reports a request of the KV service, unless it was refused.
func (s *Server) observeKey(req proto.Message, place *slot) {
	if observe := s.cfg.ObserveKey; observe != nil && place.taken {
		key, _ := firstKey(req)
		observe(key, place.writes, place.waited)
	}
}

// served reports whether a result came from the cluster at work, as opposed to a timeout or a full queue.
func served(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Unknown:
		return false
	}
	return true
}

// admit takes the call's place among the requests in flight, until its handler returns.
func (c *call) admit(flow []byte) error {
	c.slot.waited = c.in.waited
	err := c.s.limits.enter(c, flow, &c.slot)
	c.slot.taken = err == nil
	if !c.slot.Release && !c.slot.Vital {
		c.memory.Account.Waited = c.slot.waited
	}
	return err
}

// admitKeys admits a valid key-value request.
func (c *call) admitKeys(req proto.Message) error {
	if p, ok := peer.FromContext(c); ok && p.Addr == (auth.ForwarderAddr{}) {
		// A lock would stay held if the lock service could not delete its key. Only a new attempt may be refused.
		c.slot.Vital = !c.slot.grows
		c.slot.clientDeadline = locks.ClientDeadline(c)
	}
	c.slot.Release = c.in.size <= smallMessageBytes && router.IsRelease(req)
	if c.s.fromTool(c, c.slot.writes) {
		return c.admit(toolFlow)
	}
	flow := c.s.applyLimits(req, &c.slot)
	if c.slot.Bill != nil {
		// A user without permission could otherwise spend another tenant's rate, or fill its queue.
		if err := c.s.cfg.Limiter.Permit(c.forLimiter()); err != nil {
			return toStatus(err)
		}
		// Reads such as an election's Leader would otherwise queue for the rate without any bound.
		c.slot.Vital = c.slot.Vital && c.slot.Release
		// The gate counts the request's memory from here on. A throttled tenant would otherwise fill the pool of uploads.
		c.slot.Bytes = max(c.slot.Bytes, int64(c.in.size))
		c.in.release()
	}
	return c.admit(flow)
}

// admitLeaseWrite admits a grant or a revocation.
func (c *call) admitLeaseWrite(id int64) error {
	c.slot.Units = 1
	_, c.slot.Release = c.req.(*pb.LeaseRevokeRequest)
	if id != 0 {
		c.slot.Region = uint64(c.s.cfg.Leases.Region(id))
	}
	return c.admit(leaseFlow)
}

// admitWrite admits a write before anything can block, and returns the context for the rest of it. cost is how much
// the write may grow the data, and invalid the result of its static check. Errors have the same precedence as in etcd.
func (c *call) admitWrite(ctx context.Context, r proto.Message, cost int64, invalid error) (context.Context, error) {
	size := c.s.sizer().write(r)
	key, ops := firstKey(r)
	c.slot.Bytes, c.slot.writes, c.slot.grows = int64(size), true, cost > 0
	c.slot.regions, c.slot.key = c.s.cfg.KV, key
	c.slot.Region, c.slot.Locator = c.slot.Locate(), &c.slot
	var err error
	if invalid == nil && size <= c.s.cfg.MaxRequestBytes {
		c.slot.Units = int64(max(ops, 1) + size/admission.BytesPerUnit)
		err = c.admitKeys(r)
	} else {
		err = c.admit(admission.FlowOf(key))
	}
	if err != nil {
		return nil, cmp.Or(invalid, err)
	}
	ctx, err = c.claimSpace(ctx, cost)
	if err = cmp.Or(err, invalid); err == nil && size > c.s.cfg.MaxRequestBytes {
		err = rpctypes.ErrGRPCRequestTooLarge
	} else if err == nil && cost > 0 && c.s.limited() {
		if err = toStatus(c.s.cfg.Limiter.Check(c.forLimiter(), r)); err != nil {
			c.s.limits.gate.Leave(&c.slot.Request, false) // a flood of refusals would otherwise widen the window
			c.slot.taken = false
		}
	}
	return ctx, err
}

// firstKey returns the first key that a request names, and the operations of its longer branch.
func firstKey(req proto.Message) (key []byte, ops int) {
	switch r := req.(type) {
	case *pb.TxnRequest:
		if len(r.GetCompare()) > 0 {
			key = r.Compare[0].GetKey()
		}
		for _, branch := range [...][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
			n := 0
			for _, op := range branch {
				k, inner := firstKey(requestOf(op))
				if n += inner; len(key) == 0 {
					key = k
				}
			}
			ops = max(ops, n)
		}
		return key, ops
	case interface{ GetKey() []byte }:
		return r.GetKey(), 1
	}
	return nil, 0
}

func requestOf(op *pb.RequestOp) proto.Message {
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return o.RequestRange
	case *pb.RequestOp_RequestPut:
		return o.RequestPut
	case *pb.RequestOp_RequestDeleteRange:
		return o.RequestDeleteRange
	case *pb.RequestOp_RequestTxn:
		return o.RequestTxn
	}
	return nil
}

// writeStatus is toStatus for an error of a write that ran in the context from admitWrite.
func (c *call) writeStatus(ctx context.Context, err error) error {
	if errors.Is(err, context.Canceled) {
		err = timeUp(err, ctx, c)
	}
	return toStatus(err)
}
