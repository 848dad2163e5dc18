package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/gateway/admission"
	"braid/region/regionpb"
	"braid/router"
)

// The gateway's and the router's defaults.
const (
	requestTimeout = 7 * time.Second
	patience       = requestTimeout * 3 / 4
	gateTick       = 25 * time.Millisecond
)

// flow is a kind of client. The simulator's keys have no slashes, so a write names its flow.
type flow struct {
	prefix []byte
	weight int64
	// A light flow has the first block to itself. One that releases deletes keys instead of putting them.
	light, releases bool
}

var (
	heavyFlow = &flow{prefix: []byte("/heavy/")}
	lightFlow = &flow{prefix: []byte("/light/"), light: true}
)

// gateway admits the writes of the clients at one store.
type gateway struct {
	s       *store
	queue   *admission.Queue
	waiting map[*admission.Request]*write
	decided []*write // by the queue, which must not be called back
}

// write is a put of a unique value, or a deletion.
type write struct {
	op
	admission.Request
	at       *gateway
	flow     *flow
	admitted time.Duration // zero until then
	outcome  outcome
}

type outcome int

const (
	pending outcome = iota
	served
	refused // certainly not executed
	unknown
)

func (o *overload) newGateway(s *store) *gateway {
	g := &gateway{s: s, waiting: map[*admission.Request]*write{}}
	// The waiting room is too small for the flood, so writes are both displaced and left to expire.
	limits := admission.Limits{Requests: int64(o.offered / gateways * (2 + o.w.rng.IntN(6))), Bytes: 256 << 20, RoundTripMax: electionTimeout / 4}
	g.queue = admission.NewQueue(limits, func(r *admission.Request) {
		x := g.waiting[r]
		if x == nil {
			o.w.fail("Z1: store %d decided on a write that does not wait", s.i)
			return
		}
		delete(g.waiting, r)
		g.decided = append(g.decided, x)
	})
	return g
}

// offer sends a write of a flow to some gateway.
func (o *overload) offer(f *flow) {
	w := o.w
	g := pick(w, o.gateways)
	x := &write{op: op{id: len(o.writes), store: g.s.i, begun: w.now}, at: g, flow: f}
	if f.light {
		x.key = w.rng.IntN(keysPerRegion)
	} else {
		x.key = keysPerRegion + w.rng.IntN((blocks-1)*keysPerRegion)
	}
	if f.releases {
		x.txn = &pb.TxnRequest{Success: []*pb.RequestOp{deleteOp(key(x.key))}}
	} else {
		x.value = fmt.Appendf(nil, "v%d", x.id)
		x.txn = &pb.TxnRequest{Success: []*pb.RequestOp{putOp(key(x.key), x.value)}}
	}
	o.writes = append(o.writes, x)
	o.open++
	w.stats.Ops++
	o.serve(g.s, receiveCost, func() { o.admit(x) })
}

// Locate implements admission.Locator.
func (x *write) Locate() uint64 {
	if x.at.s.w.mut.oneLane {
		return 0
	}
	return uint64(x.at.s.front.router.RegionOf(key(x.key)))
}

func (o *overload) admit(x *write) {
	w, g, name := o.w, x.at, x.flow.prefix
	x.Request = admission.Request{
		Units: 1, Bytes: 256, Region: x.Locate(), Locator: x, StartBy: w.now + patience,
		Release: router.IsRelease(x.txn) && !w.mut.noRelease,
	}
	if w.aim.rate > 0 {
		// In the window, a tenant's directories are one flow.
		name = tenantPrefix
		x.Bill = o.bill(x)
	}
	if w.mut.oneFlow {
		name = heavyFlow.prefix
	}
	if w.mut.noWindow {
		x.Units, x.Vital = 0, true
	}
	if g.queue.Arrive(w.now, name, &x.Request) == admission.Waiting {
		g.waiting[&x.Request] = x
	} else {
		g.decided = append(g.decided, x)
	}
	o.dispatch(g)
}

// dispatch starts or refuses the writes on which a gateway's queue has decided.
func (o *overload) dispatch(g *gateway) {
	w := o.w
	for len(g.decided) > 0 {
		x := g.decided[0]
		if g.decided = g.decided[1:]; x.State() != admission.Running {
			w.stats.Shed++
			o.end(x, refused, admission.ErrRefused)
			continue
		}
		if waited := w.now - x.StartBy + patience; waited > patience && !x.flow.releases {
			w.fail("Z1: write %d starts after it has waited for %v", x.id, waited)
		}
		o.route(x)
	}
}

// route sends an admitted write through the router of its gateway.
func (o *overload) route(x *write) {
	c, s := o.w.check, x.at.s
	x.admitted, x.sentRev = o.w.now, c.maxAcked
	var resp *pb.TxnResponse
	x.routed = &request{op: &x.op, client: true, over: func(err error) {
		c.answerRouted(&x.op, resp, err)
		o.finish(x, err)
	}}
	permit := x.permitAt(s)
	c.route(s, x.routed, func(ctx context.Context, r *router.Router) (err error) {
		resp, err = r.Txn(router.WithPermit(ctx, permit), x.txn)
		return err
	})
}

// finish ends a write with the router's result.
func (o *overload) finish(x *write, err error) {
	how := unknown
	if err == nil {
		how = served
	} else if re, ok := errors.AsType[*regionpb.Error](x.err); ok && re.NotExecuted() {
		how = refused
	}
	o.end(x, how, err)
	x.at.queue.Finish(o.w.now, &x.Request, how == served)
	o.dispatch(x.at)
}

// tickGateways expires waiting writes, and starts those whose rate allows it.
func (o *overload) tickGateways() {
	for _, g := range o.gateways {
		g.queue.Tick(o.w.now)
		o.dispatch(g)
	}
}
