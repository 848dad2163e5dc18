package admission

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const (
	ms       = time.Millisecond
	patience = 5250 * ms
)

var testLimits = Limits{Requests: 20_000, Bytes: 256 << 20, RoundTripMax: 250 * ms}

// load is clients that each send a request after the last one has ended, and then pause.
type load struct {
	gateway int
	flow    string
	clients int
	units   int64
	weight  int64
	pause   time.Duration
	regions []uint64 // drawn for each request; none means region 0
	// hop is added to each request's time, as for a remote leader.
	hop time.Duration
	// blocked requests time out in a region that serves others, as behind a lock.
	blocked bool
	slack   time.Duration
	release bool

	served, refused int
	latencies       []time.Duration
}

func (l *load) p99() time.Duration {
	slices.Sort(l.latencies)
	return l.latencies[len(l.latencies)*99/100]
}

type client struct {
	Request
	*load
	sent, due time.Duration
	timesOut  bool
}

// cluster is gateways before one first-in, first-out server. A dead region's writes time out.
type cluster struct {
	rate      float64 // units per second
	roundTrip time.Duration
	dead      map[uint64]bool
	// slow regions have a server of their own, with this rate.
	slow map[uint64]float64

	now       time.Duration
	busyUntil map[float64]time.Duration // by the server's rate
	queues    []*Queue
	clients   map[*Request]*client
	due       map[time.Duration][]*client
	rng       *rand.Rand
	// delayMax is the longest that a write has waited inside the cluster.
	delayMax time.Duration
}

func newCluster(rate float64, roundTrip time.Duration, limits Limits, loads ...*load) *cluster {
	c := &cluster{rate: rate, roundTrip: roundTrip, busyUntil: map[float64]time.Duration{}, clients: map[*Request]*client{}, due: map[time.Duration][]*client{}, rng: rand.New(rand.NewPCG(1, 2))}
	for _, l := range loads {
		for len(c.queues) <= l.gateway {
			c.queues = append(c.queues, NewQueue(limits, func(r *Request) { c.decided(c.clients[r]) }))
		}
		for range l.clients {
			x := &client{load: l}
			c.clients[&x.Request] = x
			c.schedule(x, 0)
		}
	}
	return c
}

func (c *cluster) schedule(x *client, at time.Duration) {
	x.due = max(at.Truncate(ms), c.now) + ms
	c.due[x.due] = append(c.due[x.due], x)
}

func (c *cluster) decided(x *client) {
	switch x.timesOut = x.blocked || c.dead[x.Region]; {
	case x.state != Running:
		x.refused++
		c.schedule(x, c.now+x.pause)
	case x.timesOut:
		c.schedule(x, c.now+7*time.Second)
	default:
		rate := cmp.Or(c.slow[x.Region], c.rate)
		done := max(c.busyUntil[rate], c.now) + time.Duration(float64(x.Units)/rate*float64(time.Second))
		c.busyUntil[rate], c.delayMax = done, max(c.delayMax, done-c.now)
		c.schedule(x, done+c.roundTrip+x.hop)
	}
}

// run starts new counts, and lets time pass.
func (c *cluster) run(d time.Duration) {
	for _, x := range c.clients {
		x.served, x.refused, x.latencies, c.delayMax = 0, 0, nil, 0
	}
	for end := c.now + d; c.now < end; {
		c.now += ms
		for _, x := range c.due[c.now] {
			q := c.queues[x.gateway]
			if x.state == Running {
				if q.Finish(c.now, &x.Request, !x.timesOut); !x.timesOut {
					x.served, x.latencies = x.served+1, append(x.latencies, c.now-x.sent)
				}
				c.schedule(x, c.now+x.pause)
				continue
			}
			x.sent, x.Request = c.now, Request{Units: max(x.units, 1), Bytes: 256, Weight: x.load.weight, StartBy: c.now + patience, Slack: x.slack, Release: x.release}
			if len(x.regions) > 0 {
				x.Region = x.regions[c.rng.IntN(len(x.regions))]
			}
			if q.Arrive(c.now, []byte(x.load.flow), &x.Request) != Waiting {
				c.decided(x)
			}
		}
		if delete(c.due, c.now); c.now%tickEvery == 0 {
			for _, q := range c.queues {
				q.Tick(c.now)
			}
		}
	}
}

func TestFlowOf(t *testing.T) {
	for key, want := range map[string]string{
		"": "", "/": "", "key": "", "/key": "", "/a/key": "/a/", "a/key": "a/", "a/b/c/d": "a/b/", "//": "//", "///a": "///",
		"/registry/events/default/x": "/registry/events/", "/registry/events/": "/registry/events/", "/a/" + string(make([]byte, 200)) + "/": "/a/",
	} {
		if got := string(FlowOf([]byte(key))); got != want {
			t.Errorf("the flow of %q is %q, want %q", key, got, want)
		}
	}
}

// skipIfShort keeps a long simulation in one goroutine away from the race detector.
func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("long, and without concurrency")
	}
}

func TestExcessWaitsAtTheGateway(t *testing.T) {
	skipIfShort(t)
	for _, roundTrip := range []time.Duration{2 * ms, 200 * ms} {
		for _, clients := range []int{600, 3000, 18_000} {
			flood := &load{clients: clients}
			c := newCluster(2000, roundTrip, testLimits, flood)
			c.run(10 * time.Second)
			c.run(10 * time.Second)
			if flood.served < 19_000 || c.delayMax > 1500*ms || (flood.refused > 0) != (clients > 10_000) {
				t.Errorf("%d clients, round trip %v: %d of 20,000 served, %d refused, delay inside %v", clients, roundTrip, flood.served, flood.refused, c.delayMax)
			}
		}
	}
}

func TestRefusalsAreSpaced(t *testing.T) {
	skipIfShort(t)
	flood := &load{clients: 12_000, slack: 3 * patience}
	c := newCluster(1500, 2*ms, testLimits, flood)
	c.run(40 * time.Second)
	if c.run(40 * time.Second); flood.served < 57_000 || flood.refused == 0 || 4*flood.refused > flood.served {
		t.Errorf("%d of 60,000 were served, and %d refused", flood.served, flood.refused)
	}
	if p99 := flood.p99(); p99 > queueDelayMax+3*aloneDelay {
		t.Errorf("the backlog is %v long", p99)
	}
}

func TestWindowDoesNotGatherAtASlowRegion(t *testing.T) {
	skipIfShort(t)
	fast, slow := &load{clients: 1000, regions: []uint64{1}}, &load{clients: 1000, regions: []uint64{2}}
	c := newCluster(10_000, 2*ms, testLimits, fast, slow)
	c.run(time.Second)
	c.slow = map[uint64]float64{2: 100}
	c.run(20 * time.Second)
	if c.run(10 * time.Second); c.delayMax > 2*time.Second || slow.served < 950 || fast.served < 95_000 {
		t.Errorf("the delay inside was %v; the slow region served %d of 1,000, and the other %d of 100,000", c.delayMax, slow.served, fast.served)
	}
	if s := c.queues[0].Stats(c.now); s.Excess < 500 {
		t.Errorf("the writes that wait for the slow region are not reported: %+v", s)
	}
}

func TestRegionsOfOneSlowStore(t *testing.T) {
	loads, slow := []*load{}, map[uint64]float64{}
	for gateway := range 3 {
		l := &load{gateway: gateway, clients: 1000}
		for region := range uint64(8) {
			l.regions, slow[region+1] = append(l.regions, region+1), 200
		}
		loads = append(loads, l, &load{gateway: gateway, clients: 100, regions: []uint64{9}})
	}
	c := newCluster(2000, 2*ms, testLimits, loads...)
	c.slow = slow
	c.run(20 * time.Second)
	if c.run(10 * time.Second); c.delayMax > 3*time.Second {
		t.Errorf("the delay inside was %v", c.delayMax)
	}
}

func TestDeferredWritesMakeUpASlowRegionsDemand(t *testing.T) {
	all := &load{clients: 3000, regions: []uint64{1, 2}}
	c := newCluster(2000, 2*ms, testLimits, all)
	q := c.queues[0]
	keep := []*Request{{Region: 1}, {Region: 2}} // so that the lanes' counts last
	for _, r := range keep {
		q.enterLane(r)
	}
	c.run(3 * time.Second)
	for _, slow := range []map[uint64]float64{{2: 300}, nil} { // the backlog gathers, and then drains
		c.slow = slow
		q.TakeDeferred()
		received := []int64{-q.lanes[1].started, -q.lanes[2].started}
		c.run(3 * time.Second)
		received[0], received[1] = received[0]+q.lanes[1].started, received[1]+q.lanes[2].started
		deferred := q.TakeDeferred()
		skew := func(a, b int64) float64 { return math.Abs(float64(a-b)) / float64(a+b) }
		if skew(received[0], received[1]) < 0.1 || skew(received[0]+deferred[1], received[1]+deferred[2]) > 0.04 {
			t.Errorf("slow regions %v: received %v, deferred %v", slow, received, deferred)
		}
	}
}

func TestWindowOpensForAFastCluster(t *testing.T) {
	flood := &load{clients: 1000}
	c := newCluster(50_000, 2*ms, testLimits, flood)
	c.run(200 * ms)
	if s := c.queues[0].Stats(c.now); s.Waiting > 0 || flood.served < 9000 {
		t.Errorf("%d of 10,000 served: %+v", flood.served, s)
	}
}

func TestLightFlowDoesNotWait(t *testing.T) {
	skipIfShort(t)
	for _, flood := range []*load{{flow: "/flood/", clients: 3000}, {flow: "/flood/", clients: 192, units: 33}} {
		bystander := &load{flow: "/other/", clients: 2, pause: 30 * ms}
		c := newCluster(10_000, 2*ms, testLimits, flood, bystander)
		c.run(2 * time.Second)
		c.run(5 * time.Second)
		if got := int64(flood.served) * max(flood.units, 1); bystander.p99() > 40*ms || got < 45_000 || bystander.refused > 0 {
			t.Errorf("beside %d clients: p99 %v, and the flood got %d of 50,000 units", flood.clients, bystander.p99(), got)
		}
		if s := c.queues[0].Stats(c.now); s.Flow != "/flood/" || s.Wait < 100*ms || s.Waiting < flood.clients*3/4 {
			t.Errorf("the statistics are %+v", s)
		}
	}
}

func TestHeavyFlowsShareEqually(t *testing.T) {
	skipIfShort(t)
	loads := []*load{{flow: "a/", clients: 6000}, {flow: "b/", clients: 1500}, {flow: "c/", clients: 200, units: 33}}
	c := newCluster(3000, 2*ms, testLimits, loads...)
	c.run(10 * time.Second)
	c.run(10 * time.Second)
	for _, l := range loads {
		if got := int64(l.served) * max(l.units, 1); got < 8500 || got > 11_500 {
			t.Errorf("%s got %d of 30,000 units", l.flow, got)
		}
	}
}

func TestHeavyFlowsShareByWeight(t *testing.T) {
	skipIfShort(t)
	loads := []*load{{flow: "a/", clients: 3000}, {flow: "b/", clients: 3000, weight: 4}}
	c := newCluster(3000, 2*ms, testLimits, loads...)
	c.run(5 * time.Second)
	c.run(10 * time.Second)
	if ratio := float64(loads[1].served) / float64(loads[0].served); ratio < 3.5 || ratio > 4.5 {
		t.Errorf("the weights 1 and 4 got %d and %d writes", loads[0].served, loads[1].served)
	}
}

func TestManyFlowsShareOneWindow(t *testing.T) {
	var loads []*load
	for i := range 5000 {
		loads = append(loads, &load{flow: fmt.Sprint(i, "/"), clients: 1})
	}
	c := newCluster(2000, 2*ms, testLimits, loads...)
	c.run(10 * time.Second)
	if i := slices.IndexFunc(loads, func(l *load) bool { return l.served < 2 || l.refused > 0 }); i >= 0 || c.delayMax > time.Second {
		t.Errorf("flow %d starved, or the delay inside was %v", i, c.delayMax)
	}
}

func TestRemoteGatewayGetsItsShare(t *testing.T) {
	local, remote := &load{clients: 1000}, &load{gateway: 1, clients: 1000, hop: 150 * ms}
	c := newCluster(1500, 20*ms, testLimits, local, remote)
	c.run(20 * time.Second)
	c.run(10 * time.Second)
	if 2*remote.served < local.served || remote.refused > 0 {
		t.Errorf("the local gateway served %d, and the remote one %d with %d refused", local.served, remote.served, remote.refused)
	}
}

func TestDeadRegionDoesNotBlockItsFlow(t *testing.T) {
	stuck, others := &load{clients: 1000, regions: []uint64{1}}, &load{clients: 50, regions: []uint64{2, 3}}
	c := newCluster(5000, 2*ms, testLimits, stuck, others)
	c.run(time.Second)
	c.dead = map[uint64]bool{1: true}
	c.run(time.Second)
	c.run(20 * time.Second)
	if others.served < 95_000 || others.p99() > 20*ms || c.queues[0].Stats(c.now).Excess > 50 {
		t.Errorf("other regions served %d of 100,000, with p99 %v: %+v", others.served, others.p99(), c.queues[0].Stats(c.now))
	}
	if stuck.refused < 1000 {
		t.Errorf("only %d writes for the dead region were kept back", stuck.refused)
	}
	c.dead = nil
	c.run(8 * time.Second)
	if c.run(time.Second); stuck.served < 4000 || stuck.refused > 0 {
		t.Errorf("the region served %d after its return, and %d were refused", stuck.served, stuck.refused)
	}
}

func TestBlockedKeysDoNotBlockTheirRegion(t *testing.T) {
	for _, blocked := range []*load{{clients: 1, units: 400, blocked: true}, {clients: 100, blocked: true}} {
		others := &load{clients: 5, pause: 10 * ms}
		c := newCluster(5000, 2*ms, testLimits, blocked, others)
		if c.run(21 * time.Second); others.served < 5000 || others.refused > 0 {
			t.Errorf("beside %d blocked clients, %d of 7,000 were served and %d refused", blocked.clients, others.served, others.refused)
		}
	}
}

func TestBlockedKeysDoNotUseUpTheirRegionsLimit(t *testing.T) {
	blocked, others := &load{clients: 1, units: 400, blocked: true}, &load{clients: 5, pause: 10 * ms}
	c := newCluster(5000, 20*ms, testLimits, blocked, others)
	if c.run(21 * time.Second); others.served < 2000 || others.refused > 0 {
		t.Errorf("%d of 3,000 were served and %d refused", others.served, others.refused)
	}
}

func TestBlockedKeysDoNotBlockOtherFlows(t *testing.T) {
	skipIfShort(t)
	blocked := &load{flow: "/a/", clients: 500, regions: []uint64{1}, blocked: true}
	beside := &load{flow: "/b/", clients: 1, regions: []uint64{1}, pause: 20 * ms}
	elsewhere := &load{flow: "/c/", clients: 100, regions: []uint64{2}}
	c := newCluster(5000, 2*ms, testLimits, blocked, beside, elsewhere)
	c.run(5 * time.Second)
	if c.run(20 * time.Second); elsewhere.served < 80_000 || elsewhere.refused+beside.refused > 0 || beside.p99() > 100*ms {
		t.Errorf("another region served %d of 100,000 and refused %d; another flow of the region had %d refused, and p99 %v",
			elsewhere.served, elsewhere.refused, beside.refused, beside.p99())
	}
}

type movedTo uint64

func (m *movedTo) Locate() uint64 { return uint64(*m) }

func TestWaiterFollowsASplit(t *testing.T) {
	q, region := NewQueue(testLimits, func(*Request) {}), movedTo(1)
	first, waiter := &Request{Units: baseUnits, Region: 1}, &Request{Units: 1, Region: 1, Locator: &region, StartBy: patience}
	if q.Arrive(0, nil, first); q.Arrive(0, nil, waiter) != Waiting {
		t.Fatal("the window has room")
	}
	region = 2
	if q.Finish(ms, first, true); waiter.state != Running || len(q.lanes) != 1 || q.lanes[2] != waiter.lane {
		t.Errorf("the waiter has state %d and region %d, and there are %d lanes", waiter.state, waiter.Region, len(q.lanes))
	}
}

// A region that was just split off may have no leader for seconds, and is then no faster than its parent.
func TestNewRegionGetsLittleWhileAnotherIsOverloaded(t *testing.T) {
	fast, slow, child := &load{clients: 200, regions: []uint64{1}}, &load{clients: 500, regions: []uint64{2}}, uint64(3)
	c := newCluster(5000, 2*ms, testLimits, fast, slow)
	c.slow, c.dead = map[uint64]float64{2: 50}, map[uint64]bool{child: true}
	c.run(20 * time.Second)
	slow.regions = append(slow.regions, child)
	const periods = 4
	c.run(periods * stallAfter)
	if got := c.queues[0].lanes[child].running; got < regionBaseUnits || got > regionBaseUnits+periods {
		t.Errorf("the new region has %d writes in flight, want %d and up to %d probes", got, regionBaseUnits, periods)
	}
}

func TestIdleRegionIsNotLimitedBesideADeadOne(t *testing.T) {
	c := newCluster(5000, 2*ms, testLimits, &load{clients: 1000, regions: []uint64{1}})
	q, first := c.queues[0], &Request{Units: 1, Region: 2}
	q.Arrive(0, nil, first)
	q.Finish(0, first, true)
	c.dead = map[uint64]bool{1: true}
	if c.run(2 * time.Second); q.parked == 0 {
		t.Fatal("no write is parked")
	}
	for i := range 3 * regionBaseUnits {
		if q.Arrive(c.now, nil, &Request{Units: 1, Region: 2, StartBy: c.now + patience}) != Running {
			t.Fatalf("write %d waits", i)
		}
	}
}

func TestQuickErrorDoesNotCloseTheWindow(t *testing.T) {
	w := window{roundTripMax: 250 * ms}
	for range 100 {
		w.completed(0, 100*ms, 1, true)
	}
	if w.completed(0, ms/10, 1, true); w.roundTrip < 90*ms {
		t.Errorf("the round trip fell to %v", w.roundTrip)
	}
}

func TestFullQueueRefusesTheLongest(t *testing.T) {
	flood, bystander := &load{flow: "/flood/", clients: 3000, pause: 50 * ms}, &load{flow: "/other/", clients: 100}
	c := newCluster(2000, 2*ms, Limits{Requests: 1000, Bytes: 1 << 30}, flood, bystander)
	c.run(time.Second)
	if c.run(2 * time.Second); flood.refused == 0 || bystander.refused > 0 || bystander.p99() > 500*ms {
		t.Errorf("the flood had %d refused, and the bystander %d with p99 %v", flood.refused, bystander.refused, bystander.p99())
	}
}

func TestLimits(t *testing.T) {
	q := NewQueue(Limits{Requests: 2, Bytes: 100}, func(*Request) {})
	requests := map[int64]*Request{}
	for _, c := range []struct {
		enter, leave int64 // bytes; -1 is none
		want         State
	}{
		{500, -1, Running}, // larger than the limit, but alone
		{1, -1, Displaced},
		{0, 0, Running}, // a read has no bytes
		{1, 500, Displaced},
		{60, -1, Running},
		{40, -1, Running},
		{0, -1, Displaced}, // too many
	} {
		requests[c.enter] = &Request{Bytes: c.enter}
		if got := q.Arrive(0, nil, requests[c.enter]); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
		if c.leave >= 0 {
			q.Finish(0, requests[c.leave], true)
		}
	}
}

func TestLargeWritesLeaveRoomForSmallOnes(t *testing.T) {
	q := NewQueue(Limits{Requests: 100, Bytes: 1 << 20}, func(*Request) {})
	arrive := func(bytes int64) State { return q.Arrive(0, nil, &Request{Bytes: bytes}) }
	if full, large, small := arrive(1<<20), arrive(smallBytes+1), arrive(smallBytes); full != Running || large != Displaced || small != Running {
		t.Errorf("got the states %v, %v and %v", full, large, small)
	}
}

// Reads never wait, so a flood of them can be limited but not displaced.
func TestReadsLeaveRoomForLightFlows(t *testing.T) {
	q := NewQueue(Limits{Requests: 100, Bytes: 1000}, func(*Request) { t.Error("a read waited") })
	admitted := func(flow string, n int) (running int) {
		for range n {
			if q.Arrive(0, []byte(flow), &Request{}) == Running {
				running++
			}
		}
		return running
	}
	if flood, other := admitted("/flood/", 200), admitted("/other/", 5); flood != 100 || other != 5 {
		t.Errorf("%d of the flood and %d others run", flood, other)
	}
	for i := range 100 {
		admitted(fmt.Sprint(i, "/"), 1)
	}
	if q.requests > 125 {
		t.Errorf("%d requests run", q.requests)
	}
}

// TestRandomOperations checks the invariants, and that everything ends.
func TestRandomOperations(t *testing.T) {
	seeds := uint64(50)
	if testing.Short() {
		seeds = 10
	}
	for seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 0))
		var now time.Duration
		var live []*Request
		q := NewQueue(Limits{Requests: 120, Bytes: 40_000, RoundTripMax: 250 * ms}, func(r *Request) {
			if r.Vital && r.state != Running || r.Release && r.state == Expired || r.state == Running && !r.releases() && now >= r.StartBy {
				t.Fatalf("seed %d: decided %+v at %v", seed, r, now)
			}
		})
		for step := 0; step < 3000 || len(live) > 0; step++ {
			switch n := rng.IntN(100); {
			case step > 100_000:
				t.Fatalf("seed %d: %d requests never end", seed, len(live))
			case n < 55 && step < 3000:
				r := &Request{Units: []int64{0, 1, 1, 1, 9, 400}[rng.IntN(6)], Bytes: rng.Int64N(700), Region: rng.Uint64N(3), Weight: int64(step % 3),
					StartBy: now + time.Duration(rng.IntN(3000))*ms, Slack: time.Duration(rng.IntN(2)) * time.Second, Vital: rng.IntN(30) == 0, Release: rng.IntN(4) == 0}
				if seed%2 == 1 {
					r.Bill = randomBill(rng)
				}
				if q.Arrive(now, fmt.Append(nil, rng.IntN(1+rng.IntN(6))), r) == Displaced && r.Vital {
					t.Fatalf("seed %d: a vital request was refused", seed)
				}
				live = append(live, r)
			case n < 90 && len(live) > 0:
				// In the end no client leaves, so each waiter must start or expire.
				if r := live[rng.IntN(len(live))]; step < 3000 || r.state == Running {
					q.Finish(now, r, r.Region != seed%4)
				}
			default:
				now += time.Duration(rng.IntN(100)) * ms
				q.Tick(now)
				if n == 99 {
					q.TakeUse(now)
					q.SetShares(now, map[string]float64{fmt.Sprint(rng.IntN(4)): []float64{0, 20, 500}[rng.IntN(3)]})
				}
			}
			live = slices.DeleteFunc(live, func(r *Request) bool { return r.state != Waiting && r.state != Running })
			if step%16 > 0 && len(live) > 0 { // a wrong sum stays wrong, and the check is slow
				continue
			}
			if err := q.check(live); err != nil {
				t.Fatalf("seed %d, step %d: %v", seed, step, err)
			}
		}
		q.TakeUse(now + time.Hour)
		if len(q.rates.tenants)+len(q.rates.throttled)+q.rates.flows > 0 {
			t.Fatalf("seed %d: the idle queue remembers %+v", seed, q.rates)
		}
	}
}

// randomBill returns nil, or charges for up to three of four tenants.
func randomBill(rng *rand.Rand) *Bill {
	var b Bill
	for _, tenant := range rng.Perm(4)[:rng.IntN(4)] {
		b.Charges = append(b.Charges, Charge{
			Tenant: fmt.Append(nil, tenant), Flow: fmt.Append(nil, rng.IntN(3)), Share: 100, Weight: rng.Int64N(3),
			Units: 1 + rng.Int64N(6), Used: rng.Int64N(30), Open: rng.IntN(2) == 0, Scan: rng.IntN(5) == 0,
		})
	}
	if b.Charges == nil {
		return nil
	}
	b.Measured = rng.IntN(5) > 0
	return &b
}

func BenchmarkEnterLeave(b *testing.B) {
	g, flow := NewGate(testLimits), []byte("/registry/pods/")
	for b.Loop() {
		r := Request{Units: 1}
		if _, err := g.Enter(b.Context(), flow, &r, patience); err != nil {
			b.Fatal(err)
		}
		g.Leave(&r, true)
	}
}

func TestALateTickDoesNotExtendTheSlack(t *testing.T) {
	q := NewQueue(Limits{Requests: 100, Bytes: 1 << 20}, func(*Request) {})
	q.Arrive(0, []byte("a"), &Request{Units: 1000 * baseUnits})
	waiters := make([]Request, 10)
	for i := range waiters {
		waiters[i] = Request{Units: 1, StartBy: 10 * ms, Slack: 10 * ms}
		if state := q.Arrive(0, []byte("a"), &waiters[i]); state != Waiting {
			t.Fatalf("request %d is in state %d, want it to wait", i, state)
		}
	}
	q.Tick(20 * ms)
	for i := range waiters {
		if state := waiters[i].State(); state != Expired {
			t.Errorf("request %d is in state %d after its slack, want it to be refused", i, state)
		}
	}
}
