// Package admission decides when a gateway starts a request; see docs/design/overload.md.
//
// Writes beyond a window wait here, so that the queues inside the cluster stay short. Flows, which are key prefixes,
// share the window and the room for waiting requests. A request whose keys have a rate first waits for that, within
// the same deadline. A Queue is the deterministic core, and takes time as an input. A Gate runs one for goroutines.
package admission

import (
	"cmp"
	"hash/fnv"
	"time"

	"github.com/google/btree"
	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// Limits size a Queue.
type Limits struct {
	// Requests and Bytes bound what waits or runs. One request is admitted whatever its size. Requests that wait for
	// rates may take half of that, and releases have as much again.
	Requests, Bytes int64
	// RoundTripMax bounds the estimate of an unloaded write's latency, which other gateways' load can inflate.
	RoundTripMax time.Duration
}

// State is the stage of a Request.
type State uint8

// A Request is Idle before Arrive and after Finish.
const (
	Idle State = iota
	Waiting
	Running
	// Expired and Displaced requests are refused, and have not run. The first waited too long, and the second found no room.
	Expired
	Displaced
)

// Request is one request in a Queue. The caller sets the exported fields before Arrive.
type Request struct {
	// Units is a write's work. A request with none never waits for the window.
	Units int64
	Bytes int64
	// Weight is the share of its flow, relative to others. Zero means one.
	Weight int64
	// Region is where a write will probably go. A wrong guess affects only how soon it starts.
	Region uint64
	// Locator, if set, updates Region when a waiter's turn comes, since the region may have split meanwhile.
	Locator Locator
	// StartBy is when a waiting request expires. Its refusal may come up to Slack later.
	StartBy, Slack time.Duration
	// Release marks a request that frees something, or continues what has begun. It waits in a flow and a room of its
	// own, ignores StartBy, and is refused only if that room is full.
	Release bool
	// Vital requests are releases that are never refused.
	Vital bool
	// Bill is nil unless the request's keys have a rate. It serves one Arrive.
	Bill *Bill

	state           State
	seq             uint64
	flow            *flow  // nil while it waits for a rate
	group           *group // in the room of releases, or of requests that wait for rates
	lane            *lane
	next, previous  *Request      // among its lane's that count
	since           time.Duration // in this state
	light, unloaded bool
	parked, counted bool
	deferred        bool // it has been parked
	late            bool // it has expired, and waits only for its refusal
	// position and doneBefore are its lane's started and done at its start.
	position, doneBefore int64
	woken                chan struct{} // the Gate's
}

// Locator names the region of a write. It must not block.
type Locator interface{ Locate() uint64 }

// State returns the request's stage.
func (r *Request) State() State { return r.state }

func (r *Request) releases() bool { return r.Release || r.Vital }

// flow is the requests of one prefix, or its releases. It exists while it has any.
type flow struct {
	hash uint64
	name []byte
	// requests and units are of all its requests; a request without units counts as one.
	requests, units int64
	running         int64 // units that count against the window
	weight          int64 // of its newest request
	turn            uint64
	waiters         *btree.BTreeG[*Request] // without those that are parked
}

func (f *flow) waiting() int {
	if f == nil || f.waiters == nil {
		return 0
	}
	return f.waiters.Len()
}

const (
	// A flow is light if it holds at most this fraction of what the average flow holds.
	lightShare = 8
	// lightUnitsMax bounds the units of light flows that run beside the window.
	lightUnitsMax = 4 * baseUnits
	smallBytes    = 32 << 10
	treeDegree    = 16
	// queueDelayMax bounds the wait for the window, and so the time that a backlog outlasts its cause.
	queueDelayMax = 4 * time.Second
	// Refusals are spaced to a fifth of the rate of served writes, but each is delayed by at most refusalDelayMax.
	servedPerRefusal, refusalRateMin = 5, 50
	refusalDelayMax                  = 15 * time.Second
)

// Queue admits requests. It is not safe for concurrent use, and time must not go back.
//
// Every count is the sum over the requests that wait or run, and so returns to zero with the last. A waiter is in one
// queue: a tenant's, a flow's or a lane's, or it waits for its refusal.
type Queue struct {
	limits Limits
	// decided is told of each waiting request that starts or is refused.
	decided func(*Request)
	window  window

	flows                      map[uint64]*flow
	spareFlows                 []*flow
	requests, bytes            int64 // without releases
	releases                   int64
	units                      int64 // the sum over the flows
	waiting, parked, throttled int   // the first includes the others
	running, lightRunning      int64 // units; those of stalled regions do not count
	seq                        uint64

	rates                 rates
	rateRoom, releaseRoom *room

	// turns has the flows with waiters, the one with the fewest running units for its weight first.
	turns    *btree.BTreeG[*flow]
	longest  *flow // the flow with the most waiters, when one of them last arrived
	expiries *btree.BTreeG[*Request]
	// lastRefusal is when the newest late request is due to be refused.
	lastRefusal time.Duration

	lanes      map[uint64]*lane
	spareLanes []*lane
	deferred   map[uint64]int64                 // see TakeDeferred
	known      *simplelru.LRU[uint64, struct{}] // regions that have served a write
}

// NewQueue returns an empty queue. decided must not call it.
func NewQueue(l Limits, decided func(*Request)) *Queue {
	known, _ := simplelru.NewLRU[uint64, struct{}](knownMax, nil) // fails only for a size below one
	return &Queue{
		limits: l, decided: decided, window: window{roundTripMax: l.RoundTripMax}, flows: map[uint64]*flow{}, lanes: map[uint64]*lane{},
		deferred: map[uint64]int64{}, known: known,
		rates: rates{tenants: map[string]*tenant{}}, rateRoom: newRoom(l, l.Requests/2), releaseRoom: newRoom(l, l.Requests),
		turns: btree.NewG(treeDegree, func(a, b *flow) bool {
			return cmp.Or(cmp.Compare(a.running*b.weight, b.running*a.weight), cmp.Compare(a.turn, b.turn)) < 0
		}),
		expiries: btree.NewG(treeDegree, func(a, b *Request) bool {
			return cmp.Or(cmp.Compare(a.StartBy, b.StartBy), cmp.Compare(a.seq, b.seq)) < 0
		}),
	}
}

func byArrival(a, b *Request) bool { return a.seq < b.seq }

// Arrive adds a request of a flow, and returns Running, Waiting or Displaced. Finish must follow the first two.
// name must not change until then.
func (q *Queue) Arrive(now time.Duration, name []byte, r *Request) State {
	q.seq++
	r.state, r.seq, r.light, r.late, r.deferred = Idle, q.seq, false, false, false
	q.total(r, 1)
	switch {
	case r.Release && !r.Vital && !q.placeRelease(now, name, r):
	case r.Bill == nil:
		q.enter(now, name, r)
	default:
		r.Bill.windowFlow = name
		q.proceed(now, r)
	}
	return r.state
}

// placeRelease is takePlace for a release. A flow without a rate counts as a tenant.
func (q *Queue) placeRelease(now time.Duration, name []byte, r *Request) bool {
	flow := hashOf(name)
	tenant := flow
	if r.Bill != nil {
		tenant = q.rates.join(now, r).tenant.id
	}
	return q.takePlace(now, q.releaseRoom, r, tenant, flow)
}

// takePlace adds a request that is in no queue to a room, and reports whether it may stay. If not, it is Displaced.
func (q *Queue) takePlace(now time.Duration, m *room, r *Request, tenant, flow uint64) bool {
	m.add(r, tenant, flow)
	for victim := m.excess(r, q.crowds(m)); victim != nil; victim = m.excess(r, q.crowds(m)) {
		if victim == r {
			q.leave(now, r, Displaced)
			return false
		}
		q.refuse(now, victim, Displaced)
	}
	return true
}

// crowds reports whether the requests that wait for rates take half of the margin that makeRoom keeps for light flows.
func (q *Queue) crowds(m *room) bool {
	l := q.limits
	return m == q.rateRoom && (q.requests > l.Requests+l.Requests/8 || q.bytes > l.Bytes+l.Bytes/8)
}

// enter brings a request that owes nothing to the window.
func (q *Queue) enter(now time.Duration, name []byte, r *Request) {
	f := q.flowOf(name, r.releases())
	r.since, r.flow = now, f
	q.hold(r, 1)
	if weight := max(r.Weight, 1); f.weight != weight {
		q.change(f, func() { f.weight = weight })
	}
	light := q.isLight(f.units)
	if !r.releases() && !q.makeRoom(now, r, light) {
		q.leave(now, r, Displaced)
		return
	}
	if light && q.running > baseUnits && !q.hasHeavyTwin(f) {
		q.window.sharedUntil = now + lightFor
	}
	if r.Units == 0 {
		r.state = Running
		return
	}
	q.enterLane(r)
	switch {
	case r.lane.full() && light && f.requests <= probesMax:
		q.start(now, r) // a probe: the keys that are blocked may all be another flow's
	case r.lane.full():
		q.enqueue(r)
	case q.turns.Len() == 0 && q.hasWindow(now):
		q.start(now, r)
	case light && f.waiting() == 0 && f.running < baseUnits && q.lightRunning < lightUnitsMax:
		r.light = true
		q.start(now, r)
	default:
		q.enqueue(r)
	}
}

func (q *Queue) isLight(units int64) bool { return units*lightShare*int64(len(q.flows)) <= q.units }

// hasHeavyTwin reports whether a flow's prefix is not light once its releases and its other requests are added up. A
// flood of either is no reason to shorten its own batches.
func (q *Queue) hasHeavyTwin(f *flow) bool {
	twin := q.flows[^f.hash]
	return twin != nil && !q.isLight(f.units+twin.units)
}

// Finish removes a request that has ended, or whose client has gone. served says that the cluster responded to it,
// which is evidence of progress.
func (q *Queue) Finish(now time.Duration, r *Request, served bool) {
	switch {
	case r.state == Waiting:
		q.dequeue(r)
	case r.state != Running:
		return
	case r.Units > 0:
		q.stop(now, r, served)
	}
	q.leave(now, r, Idle)
	if r.Bill != nil {
		q.dispatchPayers(now, r.Bill)
	}
	q.dispatch(now)
}

// Tick must be called regularly while requests wait.
func (q *Queue) Tick(now time.Duration) {
	for r, ok := q.expiries.Min(); ok && r.StartBy <= now; r, ok = q.expiries.Min() {
		q.expire(now, r)
	}
	q.findStalls(now)
	q.dispatchTenants(now)
	q.dispatch(now)
}

func hashOf(name []byte) uint64 {
	h := fnv.New64a()
	h.Write(name)
	return h.Sum64()
}

func (q *Queue) flowOf(name []byte, releases bool) *flow {
	hash := hashOf(name)
	if releases {
		hash = ^hash
	}
	f := q.flows[hash]
	if f == nil {
		f = reuse(&q.spareFlows)
		f.hash, f.name, q.flows[hash] = hash, append(f.name[:0], name...), f
	}
	return f
}

// sparesMax bounds what is kept for reuse, which saves a lone client two allocations for each request.
const sparesMax = 64

func reuse[T any](spares *[]*T) *T {
	n := len(*spares)
	if n == 0 {
		return new(T)
	}
	v := (*spares)[n-1]
	*spares = (*spares)[:n-1]
	return v
}

func keep[T any](spares *[]*T, v *T) {
	if len(*spares) < sparesMax {
		*spares = append(*spares, v)
	}
}

// total adds a request to the queue's sums, or removes it for a sign of -1.
func (q *Queue) total(r *Request, sign int64) {
	if r.releases() {
		q.releases += sign
		return
	}
	q.requests += sign
	q.bytes += sign * r.Bytes
}

// hold adds a request to the sums of its flow, or removes it for a sign of -1.
func (q *Queue) hold(r *Request, sign int64) {
	units := sign * max(r.Units, 1)
	r.flow.requests += sign
	r.flow.units += units
	q.units += units
}

// leave ends a request that is in no queue.
func (q *Queue) leave(now time.Duration, r *Request, state State) {
	q.total(r, -1)
	if f := r.flow; f != nil {
		q.hold(r, -1)
		if f.requests == 0 {
			delete(q.flows, f.hash)
			keep(&q.spareFlows, f)
			if q.longest == f {
				q.longest = nil
			}
		}
	}
	if r.lane != nil {
		q.leaveLane(r)
	}
	if r.group != nil && r.releases() {
		q.releaseRoom.remove(r)
	} else if r.group != nil {
		q.rateRoom.remove(r)
	}
	if r.Bill != nil {
		q.rates.settle(now, r.Bill, r.state == Running, state != Idle)
	}
	r.state, r.flow = state, nil
}

// makeRoom reports whether a request that the sums already include may stay. It refuses the newest waiters of a longer
// queue first. Requests that run cannot be refused, so a light flow may exceed the limits by a quarter. So may the
// bytes of a small write, which the large ones of its own flow would otherwise keep out.
func (q *Queue) makeRoom(now time.Duration, r *Request, light bool) bool {
	over := func(extra bool) bool {
		l := q.limits
		if extra {
			l.Requests += l.Requests / 4
		}
		if extra || r.Bytes <= smallBytes {
			l.Bytes += l.Bytes / 4
		}
		return q.requests > l.Requests || r.Bytes > 0 && q.bytes > max(r.Bytes, l.Bytes)
	}
	for over(false) && q.longest.waiting() > 0 && q.longest.units > r.flow.units {
		victim, _ := q.longest.waiters.Max()
		q.refuse(now, victim, Displaced)
	}
	return !over(light)
}

// expire refuses a waiter, but not at once while many expire. A refusal costs CPU too, and its client sends the next
// request, so enough clients would leave none for the writes.
func (q *Queue) expire(now time.Duration, r *Request) {
	// A rate refuses without delay, so delaying only the requests that got past it would save little.
	throttled := r.Bill != nil && r.Bill.throttled
	// Late requests cannot be displaced, so they must leave room for other flows.
	crowded := q.requests > q.limits.Requests*3/4 || q.bytes > q.limits.Bytes*3/4
	if r.late || r.Slack <= 0 || throttled || crowded {
		q.refuse(now, r, Expired)
		return
	}
	spacing := time.Duration(float64(time.Second) / max(q.window.rate/servedPerRefusal, refusalRateMin))
	q.lastRefusal = min(max(q.lastRefusal+spacing, now), now+refusalDelayMax)
	q.dequeue(r)
	latest := min(now, r.StartBy) + r.Slack // a late tick must not extend the delay
	r.late, r.StartBy = true, min(q.lastRefusal, latest)
	q.expiries.ReplaceOrInsert(r)
	q.waiting++
}

func (q *Queue) refuse(now time.Duration, r *Request, why State) {
	q.dequeue(r)
	q.leave(now, r, why)
	q.decided(r)
}

// change applies a change of a flow's waiters or running units, which decide its place in the turns.
func (q *Queue) change(f *flow, apply func()) {
	if f.waiting() > 0 {
		q.turns.Delete(f)
	}
	if apply(); f.waiting() > 0 {
		q.turns.ReplaceOrInsert(f)
	}
}

func (q *Queue) beginWait(r *Request) {
	r.state = Waiting
	q.waiting++
	if !r.releases() {
		q.expiries.ReplaceOrInsert(r)
	}
}

func (q *Queue) enqueue(r *Request) {
	q.beginWait(r)
	if r.lane.full() {
		q.park(r)
	} else {
		q.line(r)
	}
}

// line makes a waiter eligible to start.
func (q *Queue) line(r *Request) {
	f := r.flow
	if f.waiters == nil {
		f.waiters = btree.NewG(treeDegree, byArrival)
	}
	q.change(f, func() {
		if f.waiters.ReplaceOrInsert(r); f.waiters.Len() == 1 {
			q.seq++
			f.turn = q.seq
		}
	})
	if !r.releases() && (q.longest.waiting() == 0 || f.units > q.longest.units) {
		q.longest = f
	}
}

func (q *Queue) dequeue(r *Request) {
	q.waiting--
	q.expiries.Delete(r)
	switch {
	case r.flow == nil:
		q.unthrottle(r)
	case r.parked:
		q.unpark(r)
	case !r.late:
		q.change(r.flow, func() { r.flow.waiters.Delete(r) })
	}
}

func (q *Queue) hasWindow(now time.Duration) bool {
	return q.running < baseUnits || q.running < q.window.size(now)
}

// dispatch starts waiters while the window has room. The last may exceed it, so that no size of write starves.
func (q *Queue) dispatch(now time.Duration) {
	for q.turns.Len() > 0 && q.hasWindow(now) {
		f, _ := q.turns.Min()
		r, _ := f.waiters.Min()
		switch q.relocate(r); {
		case !r.releases() && min(r.StartBy, r.since+queueDelayMax) <= now:
			q.expire(now, r)
		case r.lane.full():
			q.change(f, func() { f.waiters.Delete(r) })
			q.park(r)
		default:
			q.dequeue(r)
			q.start(now, r)
			q.decided(r)
		}
	}
}

func (q *Queue) start(now time.Duration, r *Request) {
	q.window.started(now - r.since)
	if r.deferred {
		q.deferred[r.Region] -= r.Units
	}
	r.state, r.since, r.unloaded = Running, now, q.running+r.Units <= max(baseUnits, 4*r.Units)
	r.lane.running, r.lane.started = r.lane.running+r.Units, r.lane.started+r.Units
	r.position, r.doneBefore = r.lane.started, r.lane.done
	if r.counted = !r.lane.stalled; r.counted {
		r.lane.add(now, r)
		q.count(r, 1)
	} else {
		r.lane.probes++
	}
}

func (q *Queue) stop(now time.Duration, r *Request, served bool) {
	if r.lane.running -= r.Units; served {
		// The time for which its region was stalled says nothing about an idle cluster.
		q.window.completed(now, now-r.since, r.Units, r.unloaded && r.counted)
		q.served(now, r)
	}
	if r.counted {
		q.discount(r)
	}
}

func (q *Queue) discount(r *Request) {
	r.counted = false
	r.lane.remove(r)
	q.count(r, -1)
}

// count adds a running write to the window, or removes it for a sign of -1.
func (q *Queue) count(r *Request, sign int64) {
	units := sign * r.Units
	if q.running += units; r.light {
		q.lightRunning += units
	}
	q.change(r.flow, func() {
		if r.flow.running += units; sign > 0 {
			q.seq++
			r.flow.turn = q.seq
		}
	})
}

// Stats describe a Queue.
type Stats struct {
	// Requests wait or run. Excess is those that wait for the window or a slow region, and not for a stalled one or their refusal.
	Requests, Waiting, Excess int
	// Throttled requests wait for a rate. They are not among those Waiting.
	Throttled int
	// Window is the units of writes that may be in flight.
	Window int64
	// Flow has the longest queue, whose first request has waited for Wait.
	Flow string
	Wait time.Duration
}

// Stats takes time in proportion to the flows and regions that have requests.
func (q *Queue) Stats(now time.Duration) Stats {
	s := Stats{Requests: int(q.requests + q.releases), Waiting: q.waiting - q.throttled, Throttled: q.throttled, Window: q.window.size(now)}
	var most int64
	add := func(waiters *btree.BTreeG[*Request]) {
		s.Excess += waiters.Len()
		if first, ok := waiters.Min(); ok && first.flow.units > most {
			most, s.Flow, s.Wait = first.flow.units, string(first.flow.name), now-first.since
		}
	}
	for _, l := range q.sortedLanes() {
		if !l.stalled && l.parked != nil {
			add(l.parked)
		}
	}
	q.turns.Ascend(func(f *flow) bool { add(f.waiters); return true })
	return s
}
