package admission

import (
	"cmp"
	"slices"
	"time"

	"github.com/google/btree"
)

const (
	// A tenant saves up its share for burst, which adds a tenth to what it can use in ten seconds.
	burst = time.Second
	// While a tenant is in debt, requests that overtake may use reservePart of its share, so the debt is paid at least
	// half as fast. The reserve saves up for reserveBurst, which adds a fortieth in ten seconds.
	reservePart  = 0.5
	reserveBurst = burst / 2
	// During a debt, the reserve saves up for debtReserveBurst, so that it can cover larger requests. Ten seconds of
	// a debt then serve at most the rate: what the reserve had, and what it earns.
	debtReserveBurst = 10 * time.Second
	// smallUnits covers a compare-and-swap of a few KiB, such as a Kubernetes Lease or a lock.
	smallUnits = 4
	// trialMax is how long the first request of a flow runs alone. It exceeds a read's time unless its region is down.
	trialMax = time.Second
	// During a debt, the first read of a new flow may overtake, since it may be a health check. Once surprisesMax of
	// those have turned out large, new flows wait. Otherwise each new flow could escape the rate with one request.
	surprisesMax = 4
	// During a debt, a flow runs at most as many reads at once as its tenant earns units in guessesFor. That is what
	// the reserve holds when the debt begins.
	guessesFor = reserveBurst / 2
	// For largeFor after a large response, a flow's reads overtake only if the reserve covers that size. It is several
	// times the ten seconds over which a rate holds, so that flows with mixed sizes do not add theirs to one debt.
	largeFor = time.Minute
	// An estimate falls by one part in estimateDecay with each smaller response. It thus remembers a large one for
	// dozens of requests, and mixed sizes do not start all at once.
	estimateDecay = 8
)

// class divides the requests of one prefix into flows, so that neither a list nor a flood holds up an unlock.
type class uint8

const (
	pointClass class = iota
	scanClass
	releaseClass
	classes
)

// tenant is one gateway's part of a prefix's rate. The rate decides when a request starts, and the flows decide which.
//
// A request of any cost may start while tokens is positive, so tokens can become a debt. It is never forgiven.
// During a debt, a request may overtake if it is small, or if the reserve covers it and the debt is another flow's.
// tokens and reserve never exceed what their bursts allow.
type tenant struct {
	name string
	id   uint64
	// share is in units per second. At zero the rate has been removed, and nothing waits.
	share           float64
	tokens, reserve float64
	filled          time.Duration

	flows map[uint64]*tenantFlow
	// waiting has the flows with waiters, and waitingUnits is the sum of those waiters' Units.
	waiting      []*tenantFlow
	waitingUnits int64
	// clock is the virtual time of start-time fair queueing (Goyal, Vin and Cheng, 1996), in units.
	clock float64
	// debtor is the flow that caused most of the latest debt.
	debtor *tenantFlow
	// firsts estimates a request of a flow that has no estimate of its own.
	firsts [classes]estimate
	// surprises counts the reads that overtook and were larger than expected, since the tenant last had all its tokens.
	surprises int

	charges  int // that wait or run
	lastUsed time.Duration
	swept    time.Duration
	use      Use
}

// tenantFlow is the requests of one class and prefix within a tenant. It outlasts them, to keep its debt and its estimate.
type tenantFlow struct {
	tenant *tenant
	id     uint64
	class  class
	// tag is the tenant's clock at which its next request is due. What it is ahead of the clock is the flow's debt.
	tag      float64
	waiters  *btree.BTreeG[*Request]
	estimate estimate
	// largest is the most units that a response has added lately. It counts until largeUntil; see largeFor.
	largest    int64
	largeUntil time.Duration
	// guesses counts the running requests that overtook at an estimated cost.
	guesses  int
	charges  int // that wait or run
	lastUsed time.Duration
}

// estimate predicts what a response adds to the cost of a request.
type estimate struct {
	units int64
	known bool
	// trialUntil holds back other requests while one finds out. Otherwise any number of large ones could start at once.
	trialUntil time.Duration
}

func (e *estimate) ready(now time.Duration) bool { return e.known || now >= e.trialUntil }

func (e *estimate) learn(units int64) {
	decayed := e.units * (estimateDecay - 1) / estimateDecay
	e.units = max(units, decayed)
	e.known = true
}

func (f *tenantFlow) head() *Request {
	if f.waiters == nil {
		return nil
	}
	r, _ := f.waiters.Min()
	return r
}

// noteLarge records a large response. A smaller one replaces the largest only when that has expired.
func (f *tenantFlow) noteLarge(now time.Duration, units int64) {
	if units >= f.largest || now >= f.largeUntil {
		f.largest = units
		f.largeUntil = now + largeFor
	}
}

func newTenant(now time.Duration, name string, share float64) *tenant {
	t := &tenant{name: name, id: hashOf([]byte(name)), share: share, filled: now, swept: now, flows: map[uint64]*tenantFlow{}}
	t.tokens = t.tokensMax()
	t.reserve = t.reserveMax()
	return t
}

func (t *tenant) tokensMax() float64 { return t.share * burst.Seconds() }

func (t *tenant) reserveMax() float64 {
	if t.tokens <= 0 {
		return t.share * reservePart * debtReserveBurst.Seconds()
	}
	return t.share * reservePart * reserveBurst.Seconds()
}

func (t *tenant) fill(now time.Duration) {
	earned := t.share * (now - t.filled).Seconds()
	t.tokens = min(t.tokens+earned, t.tokensMax())
	t.reserve = min(t.reserve+earned*reservePart, t.reserveMax())
	t.filled = now
	if t.tokens == t.tokensMax() {
		t.surprises = 0
	}
}

// advanceOf returns the units that a charge pays at its start.
func (t *tenant) advanceOf(now time.Duration, c *Charge) int64 {
	switch f := c.flow; {
	case !c.Open:
		return c.Units
	case t.tokens <= 0 && now < f.largeUntil:
		return c.Units + f.largest
	case f.estimate.known:
		return c.Units + f.estimate.units
	case t.tokens <= 0:
		return c.Units // it overtakes as a small request, or not at all
	default:
		return c.Units + t.firsts[f.class].units
	}
}

// affords reports whether a charge may be paid now, were it the only one. fill must have been called.
func (t *tenant) affords(now time.Duration, c *Charge) bool {
	f := c.flow
	untried := c.Open && !f.estimate.known
	switch {
	case t.share == 0:
		return true
	case untried && !(f.estimate.ready(now) && t.firsts[f.class].ready(now)):
		return false
	case t.tokens > 0:
		return true
	case c.Open && float64(f.guesses) >= max(t.share*guessesFor.Seconds(), 1):
		return false // all of them may turn out large
	case untried && c.Scan:
		return false // it might deepen the debt by any amount
	case untried && (t.surprises >= surprisesMax || now < t.firsts[f.class].trialUntil):
		return false
	}
	advance := t.advanceOf(now, c)
	if advance <= smallUnits {
		return t.reserve > 0
	}
	// The reserve must cover a larger request, or its debt would hold up the small ones.
	return f != t.debtor && float64(advance) <= t.reserve
}

// next returns the waiter that may start now, or nil. It takes time in proportion to the flows that wait.
func (t *tenant) next(now time.Duration) (best *Request) {
	t.fill(now)
	for _, f := range t.waiting {
		r := f.head()
		if !t.affords(now, r.Bill.due()) {
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(f.tag, best.Bill.due().flow.tag), cmp.Compare(r.seq, best.seq)) < 0 {
			best = r
		}
	}
	return best
}

// passes reports whether a charge that has just become due may be paid before all that wait.
func (t *tenant) passes(now time.Duration, c *Charge) bool {
	if c.flow.head() != nil {
		return false
	}
	best := t.next(now)
	return t.affords(now, c) && (best == nil || max(c.flow.tag, t.clock) < best.Bill.due().flow.tag)
}

func (t *tenant) enqueue(r *Request) {
	c := r.Bill.due()
	f := c.flow
	if f.waiters == nil {
		f.waiters = btree.NewG(treeDegree, byArrival)
	}
	if f.waiters.Len() == 0 {
		f.tag = max(f.tag, t.clock) // a flow saves nothing up while it is idle
		t.waiting = append(t.waiting, f)
	}
	f.waiters.ReplaceOrInsert(r)
	t.waitingUnits += c.Units
}

func (t *tenant) dequeue(r *Request) {
	c := r.Bill.due()
	f := c.flow
	f.waiters.Delete(r)
	t.waitingUnits -= c.Units
	if f.waiters.Len() == 0 {
		i := slices.Index(t.waiting, f)
		t.waiting = slices.Delete(t.waiting, i, i+1)
	}
}

// pay takes the advance of a charge that the tenant affords.
func (t *tenant) pay(now time.Duration, c *Charge) {
	f := c.flow
	c.advance = t.advanceOf(now, c)
	c.overtook = t.tokens <= 0
	c.trial = c.Open && !f.estimate.known
	if c.trial {
		f.estimate.trialUntil = now + trialMax
		t.firsts[f.class].trialUntil = now + trialMax
	}
	t.tokens -= float64(c.advance)
	if c.overtook {
		t.reserve -= float64(c.advance)
	} else {
		t.blame(f, c.advance)
	}
	if c.overtook && c.Open {
		f.guesses++
	}
	t.clock = max(t.clock, f.tag)
	f.tag = t.clock + c.weighted(c.advance)
}

// blame follows a payment that the reserve did not cover. Its flow is the debtor if it makes up half of the debt.
func (t *tenant) blame(f *tenantFlow, units int64) {
	if t.tokens <= 0 && units > 0 && float64(2*units) >= -t.tokens {
		t.debtor = f
	}
}

func (c *Charge) weighted(units int64) float64 { return float64(units) / float64(max(c.Weight, 1)) }

// settle replaces a charge's advance by its cost. measured means that the cost includes a response.
func (t *tenant) settle(now time.Duration, c *Charge, cost int64, measured bool) {
	f := c.flow
	refund := c.advance - cost
	t.fill(now)
	t.tokens = min(t.tokens+float64(refund), t.tokensMax())
	if c.overtook && refund > 0 {
		// An unexpected cost is not the reserve's, or it would hold up the other flows that overtake.
		t.reserve += float64(refund)
	}
	t.reserve = min(t.reserve, t.reserveMax())
	f.tag -= c.weighted(refund)
	t.blame(f, -refund)
	if c.overtook && c.Open {
		f.guesses--
	}
	t.use.Units += cost

	first := &t.firsts[f.class]
	if c.trial {
		f.estimate.trialUntil = 0
		first.trialUntil = 0
	}
	if !c.Open || !measured {
		return
	}
	added := max(cost-c.Units, 0)
	f.estimate.learn(added)
	large := added > smallUnits
	if large {
		f.noteLarge(now, added)
	}
	if c.trial {
		first.learn(added)
	}
	if c.overtook && (c.trial && large || -refund > smallUnits) {
		t.surprises++
	}
}
