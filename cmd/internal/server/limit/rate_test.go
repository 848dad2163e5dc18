package limit

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"braid/gateway/admission"
)

var rateSeeds = flag.Uint64("limit.seeds", 30, "seeds of the property test of rates")

const (
	step     = 5 * time.Millisecond
	gateTick = 25 * time.Millisecond
	patience = 5250 * time.Millisecond
)

// source sends requests of one kind for one flow of a tenant.
type source struct {
	tenant *ratedTenant
	flow   string
	nodes  []int
	// units is known from the request, and response is added by its response.
	units, response int64
	open, scan      bool
	release         bool
	// A write also waits for the window, if the cluster has a capacity.
	write  bool
	weight int64
	// With every, requests arrive at that pace. Otherwise each of clients sends when its last request has ended.
	every   time.Duration
	clients int
	// from delays the first request.
	from time.Duration

	served, refused int
	slowest         time.Duration
}

type ratedTenant struct {
	name    string
	rate    float64 // zero for a prefix without one
	sources []*source
	// served has the units that ended in each second.
	served [120]int64
}

func (t *ratedTenant) add(s *source) *source {
	s.tenant = t
	t.sources = append(t.sources, s)
	return s
}

type call struct {
	admission.Request
	source *source
	node   int
	sent   time.Duration
}

// ratedCluster is gateways with the real admission core, and the real division of rates among them.
type ratedCluster struct {
	rng     *rand.Rand
	latency time.Duration
	// capacity, unless zero, is the units of writes that the cluster serves in a second. It has work until busyUntil.
	capacity  float64
	busyUntil time.Duration

	tenants map[string]*ratedTenant
	queues  []*admission.Queue
	calls   map[*admission.Request]*call
	due     map[time.Duration][]func()
	now     time.Duration
	// own is each node's last demand, and total is the sum that the leader sends in the next round.
	own   []map[string]float64
	total map[string]float64
}

func newRatedCluster(seed uint64, nodes int, latency time.Duration) *ratedCluster {
	c := &ratedCluster{
		rng: rand.New(rand.NewPCG(seed, 1)), latency: latency, tenants: map[string]*ratedTenant{}, calls: map[*admission.Request]*call{},
		due: map[time.Duration][]func(){}, own: make([]map[string]float64, nodes),
	}
	for range nodes {
		// The limits of the smallest memory budget.
		limits := admission.Limits{Requests: 2730, Bytes: 16 << 20, RoundTripMax: 250 * time.Millisecond}
		c.queues = append(c.queues, admission.NewQueue(limits, func(r *admission.Request) { c.decided(c.calls[r]) }))
	}
	return c
}

func (c *ratedCluster) run(duration time.Duration, tenants ...*ratedTenant) {
	for _, t := range tenants {
		c.tenants[t.name] = t
		for _, s := range t.sources {
			for range max(s.clients, 1) {
				c.after(s.from, func() { c.send(s) })
			}
		}
	}
	for ; c.now < duration; c.now += step {
		for _, f := range c.due[c.now] {
			f()
		}
		delete(c.due, c.now)
		if c.now%gateTick == 0 {
			for _, q := range c.queues {
				q.Tick(c.now)
			}
		}
		if c.now%interval == 0 {
			c.round()
		}
	}
}

func (c *ratedCluster) after(d time.Duration, f func()) {
	at := c.now + max(d.Truncate(step), step)
	c.due[at] = append(c.due[at], f)
}

func (c *ratedCluster) round() {
	total := map[string]float64{}
	for node, q := range c.queues {
		shares, demands := map[string]float64{}, map[string]float64{}
		for _, u := range q.TakeUse(c.now) {
			rate := c.tenants[u.Tenant].rate
			shares[u.Tenant] = shareOf(rate, c.own[node][u.Tenant], c.total[u.Tenant], float64(len(c.queues)))
			demands[u.Tenant] = demandOf(u, interval, rate)
			total[u.Tenant] += demands[u.Tenant]
		}
		q.SetShares(c.now, shares)
		c.own[node] = demands
	}
	c.total = total
}

func (c *ratedCluster) send(s *source) {
	if s.every > 0 {
		c.after(s.every, func() { c.send(s) })
	}
	t := s.tenant
	x := &call{source: s, node: s.nodes[c.rng.IntN(len(s.nodes))], sent: c.now}
	x.Request = admission.Request{StartBy: c.now + patience, Release: s.release, Bytes: (s.units - 1) * admission.BytesPerUnit}
	if s.write && c.capacity > 0 {
		x.Units = s.units
	}
	if t.rate > 0 {
		x.Bill = &admission.Bill{Measured: true, Charges: []admission.Charge{{
			Tenant: []byte(t.name), Flow: []byte(s.flow), Share: shareOf(t.rate, 0, c.total[t.name], float64(len(c.queues))),
			Weight: s.weight, Units: s.units, Used: s.units + s.response, Open: s.open || s.response > 0, Scan: s.scan,
		}}}
	}
	c.calls[&x.Request] = x
	if c.queues[x.node].Arrive(c.now, []byte(t.name), &x.Request) != admission.Waiting {
		c.decided(x)
	}
}

func (c *ratedCluster) decided(x *call) {
	s := x.source
	delete(c.calls, &x.Request)
	s.slowest = max(s.slowest, c.now-x.sent)
	again := func(pause time.Duration) {
		if s.every == 0 {
			c.after(pause, func() { c.send(s) })
		}
	}
	if x.State() != admission.Running {
		s.refused++
		again(time.Second)
		return
	}
	took := c.latency
	if x.Units > 0 {
		c.busyUntil = max(c.busyUntil, c.now) + time.Duration(float64(x.Units)/c.capacity*float64(time.Second))
		took += c.busyUntil - c.now
	}
	c.after(took, func() {
		c.queues[x.node].Finish(c.now, &x.Request, true)
		s.served++
		s.tenant.served[c.now/time.Second] += s.units + s.response
		again(0)
	})
}

// busiest returns the most units that a tenant got in ten seconds.
func (t *ratedTenant) busiest(from int) (most int64) {
	for i := from; i+10 <= len(t.served); i++ {
		most = max(most, t.sum(i, i+10))
	}
	return most
}

func (t *ratedTenant) sum(from, to int) (units int64) {
	for _, n := range t.served[from:to] {
		units += n
	}
	return units
}

// windowState says whether writes also wait for the window, and whether a prefix without a rate keeps that full.
type windowState string

const (
	noWindow   windowState = "no window"
	openWindow windowState = "open window"
	fullWindow windowState = "full window"
)

// TestRatesUnderRandomLoad checks what the manual promises of rates, for random tenants, flows, sizes and nodes.
func TestRatesUnderRandomLoad(t *testing.T) {
	seeds := *rateSeeds
	if testing.Short() {
		seeds = min(seeds, 3)
	}
	windows := []windowState{noWindow, openWindow, fullWindow}
	for seed := range seeds {
		checkRandomLoad(t, seed, windows[seed%3])
	}
}

func checkRandomLoad(t *testing.T, seed uint64, window windowState) {
	const seconds = 60
	rng := rand.New(rand.NewPCG(seed, 0))
	nodes := []int{1, 3, 3, 5, 9}[rng.IntN(5)]
	someNodes := func() []int { return rng.Perm(nodes)[:1+rng.IntN(nodes)] }
	rate := func() float64 { return []float64{20, 100, 500}[rng.IntN(3)] }

	var tenants, greedy []*ratedTenant
	var light, releases []*source
	largest, unexpected := map[*ratedTenant]int64{}, map[*ratedTenant]int64{}
	for i := range 1 + rng.IntN(8) {
		tenant := &ratedTenant{name: fmt.Sprint("greedy", i), rate: rate()}
		for flow := range 1 + rng.IntN(3) {
			s := tenant.add(&source{flow: fmt.Sprint(flow), nodes: someNodes(), units: 1, clients: []int{24, 100, 600}[rng.IntN(3)], weight: rng.Int64N(3)})
			switch size := []int64{0, 2, 25, 250}[rng.IntN(4)]; rng.IntN(3) {
			case 0:
				s.units += size
				s.write = true
			case 1:
				s.response = size
				unexpected[tenant] += size
			default:
				s.response, s.scan = 2*size, true
			}
			largest[tenant] = max(largest[tenant], s.units+s.response)
		}
		// A health check, a leader's renewals and unlocks, of which the last share their prefix with a flood.
		light = append(light,
			tenant.add(&source{flow: "health", nodes: someNodes(), units: 1, open: true, every: 2 * time.Second}),
			tenant.add(&source{flow: "leases", nodes: someNodes(), units: 1, open: true, every: 2 * time.Second, from: 7 * time.Second, write: true}))
		releases = append(releases, tenant.add(&source{flow: "0", nodes: someNodes(), units: 1, release: true, write: true, every: 2 * time.Second}))
		tenants, greedy = append(tenants, tenant), append(greedy, tenant)
	}
	quiet := &ratedTenant{name: "quiet", rate: rate()}
	use, size := []float64{0.2, 0.6, 0.9}[rng.IntN(3)], []int64{1, 3, 10}[rng.IntN(3)]
	every := time.Duration(float64(size)/(use*quiet.rate)*float64(time.Second)).Truncate(step) + step
	modest := quiet.add(&source{flow: "x", nodes: someNodes(), units: 1, response: size - 1, every: every})
	modest.write = size == 1
	tenants = append(tenants, quiet)

	c := newRatedCluster(seed, nodes, []time.Duration{step, 40 * time.Millisecond}[rng.IntN(2)])
	if window != noWindow {
		for _, tenant := range tenants {
			c.capacity += 2 * tenant.rate
		}
		c.capacity = max(c.capacity, 2000) // a write of 1 MiB takes an eighth of a second
	}
	if window == fullWindow {
		flood := &ratedTenant{name: "flood"}
		flood.add(&source{nodes: rng.Perm(nodes), units: 25, write: true, clients: 200})
		tenants = append(tenants, flood)
	}
	c.run(seconds*time.Second, tenants...)

	fail := func(format string, args ...any) {
		t.Errorf("seed %d, %d nodes, %s: %s", seed, nodes, window, fmt.Sprintf(format, args...))
	}
	if modest.refused > 0 {
		fail("a tenant at %.1f of its rate was refused %d times", use, modest.refused)
	}
	for _, s := range light {
		if s.write && window == fullWindow {
			continue // a tenant is one flow in the window, so this waits behind the tenant's other writes
		}
		// The gateway lets a read wait for nine tenths of kube-apiserver's timeout for a health check. The manual asks for a rate of 5 for each node.
		if s.refused > 0 || s.slowest >= 1800*time.Millisecond && s.tenant.rate >= float64(5*nodes) {
			fail("%s of %s, at the rate %v, was refused %d times and waited for %v", s.flow, s.tenant.name, s.tenant.rate, s.refused, s.slowest)
		}
	}
	for _, s := range releases {
		if s.refused > 0 || s.served < seconds/2-3 {
			fail("%d releases of %s were served, and %d refused", s.served, s.tenant.name, s.refused)
		}
	}
	for _, tenant := range greedy {
		// Each node may start one request of any size. In the beginning, it does not know which gets are large.
		for from, oversize := range map[int]int64{0: largest[tenant] + unexpected[tenant], 10: largest[tenant]} {
			if got, most := tenant.busiest(from), 12*tenant.rate+float64(int64(nodes)*oversize); float64(got) > most {
				fail("%s got %d units in ten seconds after %d s, at the rate %v; want at most %v", tenant.name, got, from, tenant.rate, most)
			}
		}
		if got, least := tenant.sum(0, seconds), 0.85*seconds*tenant.rate; float64(got) < least && window != fullWindow {
			fail("%s got %d units at the rate %v, want at least %v", tenant.name, got, tenant.rate, least)
		}
		for _, s := range tenant.sources {
			if !s.release && s.slowest > patience+gateTick {
				fail("a request of %s waited for %v", tenant.name, s.slowest)
			}
		}
	}
}

func TestFlowsShareARateByWeight(t *testing.T) {
	tenant := &ratedTenant{name: "a", rate: 100}
	one := tenant.add(&source{flow: "one", nodes: []int{0}, units: 1, clients: 200})
	three := tenant.add(&source{flow: "three", nodes: []int{0}, units: 1, clients: 10, weight: 3})
	newRatedCluster(0, 1, step).run(time.Minute, tenant)
	if ratio := float64(three.served) / float64(one.served); ratio < 2.7 || ratio > 3.1 {
		t.Errorf("the weights 1 and 3 got %d and %d", one.served, three.served)
	}
}

func TestADebtIsPaidInFullButHoldsUpNoSmallRequest(t *testing.T) {
	tenant := &ratedTenant{name: "a", rate: 100}
	lists := tenant.add(&source{flow: "pods", nodes: []int{0}, units: 1, response: 2999, scan: true, clients: 24})
	small := tenant.add(&source{flow: "pods", nodes: []int{0}, units: 1, open: true, every: 100 * time.Millisecond, from: time.Second})
	newRatedCluster(0, 1, step).run(time.Minute, tenant)
	if lists.served != 2 || small.refused > 0 || small.slowest > 0 {
		t.Errorf("%d lists of half a minute each were served; small requests waited for %v, and %d were refused", lists.served, small.slowest, small.refused)
	}
}

// Kubernetes reads each object before it deletes it, and its API server lists all of them every few minutes.
func TestAListsDebtLeavesHalfOfTheRateToOtherFlows(t *testing.T) {
	const rate, seconds, objectUnits = 100, 100, 25
	for _, nodes := range [][]int{{0}, {0, 1, 2}} {
		tenant := &ratedTenant{name: "a", rate: rate}
		tenant.add(&source{flow: "configmaps", nodes: nodes, units: 1, response: 1300 * objectUnits, scan: true, every: time.Hour})
		gets := tenant.add(&source{flow: "configmaps", nodes: nodes, units: 1, response: objectUnits - 1, from: time.Second})
		health := tenant.add(&source{flow: "health", nodes: nodes, units: 1, open: true, every: time.Second})
		newRatedCluster(0, len(nodes), step).run(seconds*time.Second, tenant)
		if got := gets.served * objectUnits; gets.refused > 0 || got < 0.45*rate*seconds {
			t.Errorf("%d nodes: the gets had %d units and %d refusals", len(nodes), got, gets.refused)
		}
		if health.refused > 0 || health.slowest > 2*gateTick {
			t.Errorf("%d nodes: a health check waited for %v, and %d were refused", len(nodes), health.slowest, health.refused)
		}
		if got := tenant.busiest(1); got > 12*rate {
			t.Errorf("%d nodes: %d units in ten seconds after the list", len(nodes), got)
		}
	}
}

func TestFreshFlowsDoNotEscapeTheRate(t *testing.T) {
	tenant := &ratedTenant{name: "a", rate: 100}
	for i := range 2000 {
		tenant.add(&source{flow: fmt.Sprint(i), nodes: []int{0}, units: 1, response: 24, every: time.Minute, from: time.Duration(i) * 4 * step})
	}
	newRatedCluster(0, 1, step).run(time.Minute, tenant)
	if first, later := tenant.busiest(0), tenant.busiest(10); first > 1200+5*25 || later > 1200+25 {
		t.Errorf("%d units in the first ten seconds, and at most %d later", first, later)
	}
}
