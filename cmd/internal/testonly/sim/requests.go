package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
)

// request is a call of a store's router, on a goroutine of its own.
type request struct {
	id     int
	front  *frontend
	begun  time.Duration
	cancel context.CancelFunc
	// over is called once: with the result, or with errVanished.
	over func(error)

	op     *op     // nil for the end of leases
	cross  bool    // op names keys of several blocks, and may write
	leases []int64 // that it ends
	client bool    // it is no expiry

	region   pdpb.RegionID // to which op was last sent as one command
	attempts []*attempt
	gone     bool // it has vanished
}

var errVanished = errors.New("sim: the request has vanished")

type requestKey struct{}

// requestOf returns nil for the region client's background tasks.
func requestOf(ctx context.Context) *request {
	r, _ := ctx.Value(requestKey{}).(*request)
	return r
}

func (r *request) String() string {
	what := fmt.Sprintf("the end of leases %v", r.leases)
	if r.op != nil {
		what = fmt.Sprintf("op %d", r.op.id)
	}
	if n := len(r.attempts); n > 0 {
		return fmt.Sprintf("attempt %d (number %d) of %s", r.attempts[n-1].id, n, what)
	}
	return what
}

// route starts a request at a store that is up.
func (c *checker) route(s *store, r *request, run func(context.Context, *router.Router) error) {
	w, f := c.w, s.front
	ctx, cancel := context.WithCancel(context.WithValue(f.ctx, requestKey{}, r))
	r.id, r.front, r.begun, r.cancel = w.stats.Routed, f, w.now, cancel
	w.stats.Routed++
	c.requests = append(c.requests, r)
	w.event("s%d routes request %d, %v", s.i, r.id, r)
	w.bubble.wakes = append(w.bubble.wakes, func() {
		go func() {
			defer cancel()
			defer func() {
				if p := recover(); p != nil {
					stack := debug.Stack()
					f.tell("panic", nil, func() { w.fail("panic: %v\n%s", p, stack) })
				}
			}()
			err := run(ctx, f.router)
			f.tell("return", r, func() { c.endRequest(r, err) })
		}()
	})
}

func (c *checker) endRequest(r *request, err error) {
	c.w.event("request %d ends: %v", r.id, err)
	c.requests = slices.DeleteFunc(c.requests, func(x *request) bool { return x == r })
	if errors.Is(err, router.ErrTimeout) {
		c.w.stats.Timeouts++
	} else if _, ok := errors.AsType[*regionpb.Error](err); !ok && err != nil && !errors.Is(err, router.ErrUnknownOutcome) && !r.gone {
		c.w.fail("%v: %v", r, err)
	}
	r.over(err)
}

// vanish ends requests without a word: they release nothing, and their clients hear nothing.
func (c *checker) vanish(which func(*request) bool) {
	for _, r := range slices.Clone(c.requests) {
		if which(r) {
			r.gone = true
			c.w.bubble.wakes = append(c.w.bubble.wakes, r.cancel)
			c.endRequest(r, errVanished)
		}
	}
}

// stepRequests lets some coordinators vanish while their stores go on.
func (c *checker) stepRequests() {
	w := c.w
	if !w.calm && !w.quiet && w.rng.IntN(1500) < len(c.requests) {
		if r := pick(w, c.requests); r.client && len(r.attempts) > 0 {
			w.stats.Vanished++
			c.vanish(func(x *request) bool { return x == r })
		}
	}
	c.disturbCounts()
	w.stepRouters(routerStep)
}

// openRequests counts the routed ops that are cross-region writes, or those that are not.
func (c *checker) openRequests(cross bool) (n int) {
	for _, r := range c.requests {
		if r.op != nil && r.cross == cross {
			n++
		}
	}
	return n
}

// routeOp sends an op through a router, with a permit as from the gateway.
func (c *checker) routeOp(s *store, o *op, cross bool) {
	if o.lease != nil && o.id%2 == 0 {
		c.attachSecond(o)
	}
	var resp *pb.TxnResponse
	o.routed = &request{op: o, cross: cross, client: true, over: func(err error) {
		if !o.routed.gone {
			c.answerRouted(o, resp, err)
		}
	}}
	c.ops = append(c.ops, o)
	c.w.event("op %d is %v", o.id, o.txn)
	permit := o.permitAt(s)
	c.route(s, o.routed, func(ctx context.Context, r *router.Router) (err error) {
		if ctx = router.WithPermit(ctx, permit); o.plain == nil {
			resp, err = r.Txn(ctx, o.txn)
			return err
		}
		got, err := r.Range(ctx, o.plain)
		resp = &pb.TxnResponse{Header: got.GetHeader(), Succeeded: true, Responses: []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseRange{ResponseRange: got}}}}
		return err
	})
}

// permitAt returns the permit that a store's gateway gives the op.
func (o *op) permitAt(s *store) router.Permit {
	oracle := s.oracle
	return func(_ context.Context, least pdpb.Fence) (pdpb.Fence, error) {
		o.permit = max(o.permit, least, oracle.permitted())
		return o.permit, nil
	}
}

// answerRouted takes what a router tells its client.
func (c *checker) answerRouted(o *op, resp *pb.TxnResponse, err error) {
	switch re, _ := errors.AsType[*regionpb.Error](err); {
	case re != nil && !errors.Is(err, router.ErrUnknownOutcome):
		c.checkRefusal(o, re.Code)
		c.answer(0, o, nil, err)
	case err != nil:
		c.answer(0, o, nil, regionpb.ErrorOf(regionpb.Unknown))
	case o.plain.GetSerializable():
		o.done, o.resp = true, resp
		c.w.stats.Serializable++
	case changes(resp) && (len(c.commits(o.routed)) > 0 || o.routed.region == 0):
		o.done, o.resp = true, resp
		c.answerCommit(o, mvcc.Revision(resp.GetHeader().GetRevision()))
	default:
		c.answer(o.routed.region, o, resp, nil)
	}
}

// checkRefusal requires a reason for each refusal. Those that a repetition can cure must not reach a client.
func (c *checker) checkRefusal(o *op, code regionpb.Code) {
	switch {
	case code == regionpb.Unknown, code == regionpb.TooManyRequests:
	case code == regionpb.LeaseNotFound && (o.lease != nil && o.lease.gone || o.second != nil && o.second.gone):
	case code == regionpb.Compacted && c.mark.Floor > cmp.Or(mvcc.Revision(o.plain.GetRevision()), o.sentRev):
	default:
		c.w.fail("op %d (%v) is refused without a reason: %v", o.id, o.txn, code)
	}
}
