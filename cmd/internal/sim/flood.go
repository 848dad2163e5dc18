package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/gateway/admission"
	"braid/region"
	"braid/region/regionpb"
)

// The gateway's and the router's defaults.
const (
	requestTimeout = 7 * time.Second
	patience       = requestTimeout * 3 / 4
	gateTick       = 25 * time.Millisecond
	retryMax       = 100 * time.Millisecond
	// A leader's refusal that took longer than slowRefusal restarts the request timeout, up to restartsMax times.
	slowRefusal, restartsMax = requestTimeout / 8, 2
)

// The simulator's keys have no slashes, so a write names its flow. The light flow has the last block.
var heavyFlow, lightFlow = []byte("/heavy/"), []byte("/light/")

// gateway admits the writes of the clients at one store.
type gateway struct {
	s       *store
	queue   *admission.Queue
	waiting map[*admission.Request]*write
	decided []*write // by the queue, which must not be called back
}

// write is a put of a unique value.
type write struct {
	op
	admission.Request
	at        *gateway
	light     bool
	admitted  time.Duration
	deadline  time.Duration
	restarts  int
	pause     time.Duration // before its last attempt
	sent      bool          // an attempt is under way
	abandoned chan struct{}
	outcome   outcome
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

// offer sends a put to a gateway.
func (o *overload) offer(g *gateway, key int, light bool) {
	w := o.w
	x := &write{op: op{id: len(o.writes), key: key, store: g.s.i, begun: w.now}, at: g, light: light}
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
	d, _ := x.at.s.oracle.Directory().Find(key(x.key))
	return uint64(d.ID)
}

func (o *overload) admit(x *write) {
	w, g, flow := o.w, x.at, heavyFlow
	x.Request = admission.Request{Units: 1, Bytes: 256, Region: x.Locate(), Locator: x, StartBy: w.now + patience}
	if x.light && !w.mut.oneFlow {
		flow = lightFlow
	}
	if w.mut.noWindow {
		x.Units, x.Vital = 0, true
	}
	if g.queue.Arrive(w.now, flow, &x.Request) == admission.Waiting {
		g.waiting[&x.Request] = x
	} else {
		g.decided = append(g.decided, x)
	}
	o.release(g)
}

// release starts or refuses the writes on which a gateway's queue has decided.
func (o *overload) release(g *gateway) {
	w := o.w
	for len(g.decided) > 0 {
		x := g.decided[0]
		if g.decided = g.decided[1:]; x.State() != admission.Running {
			w.stats.Shed++
			o.end(x, refused)
			continue
		}
		if waited := w.now - x.StartBy + patience; waited > patience {
			w.fail("Z1: write %d starts after it has waited for %v", x.id, waited)
		}
		x.admitted, x.abandoned, x.value = w.now, make(chan struct{}), fmt.Appendf(nil, "v%d", x.id)
		x.sentRev, x.permit = w.check.maxAcked, g.s.oracle.permitted()
		x.txn = &pb.TxnRequest{Success: []*pb.RequestOp{putOp(key(x.key), x.value)}}
		o.startTimeout(x)
		o.forward(x)
	}
}

func (o *overload) startTimeout(x *write) {
	x.deadline, o.inFlight = o.w.now+requestTimeout, append(o.inFlight, x)
}

// forward sends a write to the leader of its region. Like the other simulated clients, it knows where that is.
func (o *overload) forward(x *write) {
	w, from, sent := o.w, x.at.s, o.w.now
	d := w.regionAt(key(x.key))
	id, leader := d.ID, w.check.replicaFor(d.ID)
	again := func() {
		x.sent, x.pause = false, min(2*x.pause+overloadStep, retryMax)
		o.after(x.pause, func() {
			if x.outcome == pending {
				o.forward(x)
			}
		})
	}
	if leader == nil {
		again()
		return
	}
	respond := func(resp *pb.TxnResponse, err error) {
		var re *regionpb.Error
		switch {
		case x.outcome != pending:
		case errors.As(err, &re) && re.NotExecuted():
			if w.now-sent > slowRefusal && w.now < x.deadline && x.restarts < restartsMax && re.Code != regionpb.TooManyRequests {
				x.restarts++
				o.inFlight = slices.DeleteFunc(o.inFlight, func(y *write) bool { return y == x })
				o.startTimeout(x)
			}
			again()
		case err != nil:
			w.check.answer(id, &x.op, nil, err)
			o.finish(x, unknown)
		default:
			w.check.answer(id, &x.op, resp, nil)
			o.finish(x, served)
		}
	}
	reply := func(resp *pb.TxnResponse, err error) { leader.post(from, func() { respond(resp, err) }) }
	x.sent = true
	from.post(leader, func() {
		o.serve(leader, forwardCost, func() {
			if r := leader.host.Get(id); r != nil {
				r.Write(&region.Write{Txn: x.txn, Fence: x.permit, Done: x.abandoned, Reply: reply})
			} else {
				reply(nil, regionpb.ErrorOf(regionpb.RegionNotFound))
			}
		})
	})
}

// finish ends a write that was admitted.
func (o *overload) finish(x *write, how outcome) {
	o.end(x, how)
	x.at.queue.Finish(o.w.now, &x.Request, how == served)
	o.release(x.at)
}

// tickGateways expires waiting writes, and ends those in flight that reach the request timeout.
func (o *overload) tickGateways() {
	w := o.w
	for _, g := range o.gateways {
		g.queue.Tick(w.now)
		o.release(g)
	}
	for len(o.inFlight) > 0 && (o.inFlight[0].outcome != pending || w.now >= o.inFlight[0].deadline) {
		x := o.inFlight[0]
		if o.inFlight = o.inFlight[1:]; x.outcome != pending {
			continue
		}
		close(x.abandoned)
		if x.sent {
			w.stats.Unknown++
			o.finish(x, unknown)
		} else {
			w.stats.Refused++
			o.finish(x, refused)
		}
	}
}
