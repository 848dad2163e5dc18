// Package budget admits responses by their size, which is not known until they have been read.
//
// A request grows an Account while it builds its response, then seals it into a Hold, which lasts
// until the response is sent. Small accounts never touch the pool.
//
// Accounts wait while they hold memory, so they could deadlock. To prevent that, all but one of them
// stay within Limits.Shared. The remaining one has priority and may grow to Limits.Max: it waits only
// for holds. The owner of a hold must therefore not need the pool in order to release it.
//
// A hold lasts as long as its receiver likes, so the pool keeps each Client to a share, and lets no
// message take the memory that smaller ones need.
package budget

import (
	"context"
	"errors"
	"sync"
	"time"

	"braid/internal/stage"
)

var (
	// ErrTooLarge means that one account would exceed Limits.Max.
	ErrTooLarge = errors.New("budget: response is too large")
	// ErrBusy means that memory did not become free in time.
	ErrBusy = errors.New("budget: too many large responses")
	// errDropped tells Build to start over. It is an ErrBusy, so that no layer in between retries.
	errDropped = errors.Join(ErrBusy, errors.New("budget: the read must start over"))
)

// Limits size a Pool. It admits Shared+Max bytes in total.
type Limits struct {
	Shared  int64         // bytes of all growing accounts but one
	Max     int64         // bytes of one account
	Wait    time.Duration // for an account's first bytes; 0 is no limit
	Waiters int           // places for accounts that wait; 0 is no limit
	Turns   int           // accounts of one flow that read full pages at a time; 0 is no limit
}

// Stats describe a Pool.
type Stats struct {
	Capacity, Used int64
	Waiting        int
	Refused        uint64
	// Starved means that nothing more is admitted until holds are released, and there is demand.
	Starved bool
	// Blocked means that a client within its share waits for slow ones. Urgent means that it is known to keep up.
	Blocked, Urgent bool
}

// Pool is memory that accounts share. It is safe for concurrent use.
type Pool struct {
	limits Limits

	mu       sync.Mutex
	growing  int64     // bytes of accounts
	sealed   int64     // bytes of holds
	slow     int64     // bytes of holds that are marked slow
	lateAt   time.Time // when a hold was last marked late
	priority *Account
	common   Client  // of accounts and holds that name none
	turns    []int32 // taken, by the hash of a flow

	queue   []*Client // that have waiters, in the order of service
	waiting int
	growers int   // waiters that hold memory
	parked  int64 // bytes of those waiters
	places  int   // of all waiters
	drain   bool  // a waiter needs memory that is about to be free, so no other account may start
	refused uint64
}

// A claim asks for a higher charge.
type claim struct {
	account *Account
	bytes   int64 // the account's new charge
	page    bool  // it is for a full page, and so needs a turn
	places  int   // that it takes in the queue
}

type waiter struct {
	claim
	grower  bool          // the account holds memory
	held    int64         // the account's charge while it waits
	done    chan struct{} // closed when it is granted, dropped or pushed out
	dropped bool          // the account must start over
}

// NewPool returns an empty pool.
func NewPool(l Limits) *Pool {
	p := &Pool{limits: l}
	if l.Turns > 0 {
		p.turns = make([]int32, flowsMax+1)
	}
	return p
}

func (p *Pool) capacity() int64 { return p.limits.Shared + p.limits.Max }

// Stats returns the current state.
func (p *Pool) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Stats{Capacity: p.capacity(), Used: p.growing + p.sealed, Waiting: p.waiting, Refused: p.refused}
	s.Starved = s.Used > s.Capacity || p.exceededLocked(&p.common)
	for _, c := range p.queue {
		for _, w := range c.waiters {
			if blocked := p.blockedLocked(w); p.withinShareLocked(w.account) && !p.fitsLocked(w.claim, p.sealed) {
				s.Starved, s.Blocked, s.Urgent = true, s.Blocked || blocked, s.Urgent || blocked && w.prompt()
			}
		}
	}
	return s
}

// fitsLocked reports whether a claim fits beside so many bytes of holds. Only holds can keep its
// margin from being free, or the priority could wait for other accounts.
func (p *Pool) fitsLocked(c claim, sealed int64) bool {
	return p.growing+sealed+c.bytes-c.account.charged+min(p.reserveLocked(c), sealed) <= p.capacity()
}

// grantLocked raises an account's charge if it can. With promote, the account may take the priority.
func (p *Pool) grantLocked(c claim, promote bool) bool {
	a := c.account
	if p.drain && a.charged == 0 || !p.withinShareLocked(a) || !p.mayTurnLocked(c) || !p.fitsLocked(c, p.sealed) {
		return false
	}
	shared := p.growing + c.bytes - a.charged
	if p.priority != nil {
		shared -= p.priority.charged
	}
	beyond := a != p.priority && shared+p.marginLocked(c) > p.limits.Shared
	if beyond && (!promote || p.priority != nil) {
		return false
	}
	if p.takeTurnLocked(c); beyond {
		p.priority = a
	}
	p.chargeLocked(a, c.bytes)
	return true
}

func (p *Pool) try(c claim) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return c.bytes <= p.limits.Max && p.grantLocked(c, false)
}

// raise waits until an account's charge can be raised.
func (p *Pool) raise(ctx context.Context, c claim) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	a := c.account
	switch {
	case c.bytes > p.limits.Max:
		p.refused++
		return ErrTooLarge
	case p.grantLocked(c, true):
		return nil
	}
	defer stage.Begin(ctx, stage.Memory).End()
	w := &waiter{claim: c, grower: a.charged > 0, held: a.charged, done: make(chan struct{})}
	var expired <-chan time.Time
	if p.limits.Wait > 0 && (!w.grower || !p.mayTurnLocked(c)) {
		expired = time.After(p.limits.Wait - a.Waited)
	}
	if !p.withinShareLocked(a) {
		p.endTurnLocked(a) // its client must not hold up the flow
	}
	p.enqueueLocked(w)
	p.wakeLocked()
	p.mu.Unlock()
	select {
	case <-w.done:
	case <-expired:
	case <-ctx.Done():
	}
	p.mu.Lock()
	if a.waiter != nil && ctx.Err() == nil && !p.mayTurnLocked(c) && p.growing+p.sealed+c.bytes-a.charged <= p.limits.Shared {
		// The turns may be held by reads that wait for the network, so ample memory is enough after this long.
		w.page = false
		a.hadTurn = p.serveLocked(w)
	}
	if a.charged == c.bytes {
		return nil
	}
	if w.dropped {
		return errDropped
	}
	if a.waiter != nil {
		p.dequeueLocked(w)
		p.wakeLocked()
	}
	if ctx.Err() != nil && !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return ctx.Err()
	}
	p.refused++
	return ErrBusy
}

// lower reduces an account's charge.
func (p *Pool) lower(a *Account, bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.chargeLocked(a, bytes)
	p.wakeLocked()
}

func (p *Pool) chargeLocked(a *Account, bytes int64) {
	p.growing += bytes - a.charged
	p.client(a.Client).growing += bytes - a.charged
	if a.charged = bytes; bytes > 0 {
		return
	}
	if p.priority == a {
		p.priority = nil
	}
	p.endTurnLocked(a)
	a.hadTurn = false
}

// roomy reports whether accounts use at most a quarter of the shared part.
func (p *Pool) roomy() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.growing <= p.limits.Shared/4
}

// seal replaces an account's charge by a hold in one step.
func (p *Pool) seal(a *Account, bytes int64) *Hold {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.chargeLocked(a, 0)
	h := &Hold{pool: p, client: p.client(a.Client)}
	h.setLocked(bytes)
	p.wakeLocked()
	return h
}

// Hold is the memory of a complete message. A nil Hold is empty.
type Hold struct {
	pool *Pool

	// Guarded by pool.mu.
	client     *Client
	bytes      int64
	admitted   int64 // by AcquireFor
	slow, late bool
}

// HoldFor charges memory that is already allocated, even beyond the capacity. The client may be nil.
func (p *Pool) HoldFor(c *Client, bytes int64) *Hold { return p.seal(&Account{Client: c}, bytes) }

// AcquireFor waits for room for a message of known size, on behalf of a client, which may be nil. One above Limits.Max
// waits for that much. It takes so many of Limits.Waiters while it waits.
func (p *Pool) AcquireFor(ctx context.Context, c *Client, bytes int64, places int) (*Hold, error) {
	return p.acquire(ctx, &Account{Client: c}, bytes, places)
}

// AcquireAfter is AcquireFor with one place, for a request that has already been queued elsewhere for so long.
func (p *Pool) AcquireAfter(ctx context.Context, c *Client, bytes int64, waited time.Duration) (*Hold, error) {
	return p.acquire(ctx, &Account{Client: c, Waited: waited}, bytes, 1)
}

func (p *Pool) acquire(ctx context.Context, a *Account, bytes int64, places int) (*Hold, error) {
	if wanted := min(bytes, p.limits.Max); wanted > SmallBytes {
		if err := p.raise(ctx, claim{account: a, bytes: wanted, places: places}); err != nil {
			return nil, err
		}
	}
	h := p.seal(a, bytes)
	h.admitted = bytes // nobody else has it yet
	return h, nil
}

// Resize changes the charge without waiting.
func (h *Hold) Resize(bytes int64) {
	if h == nil {
		return
	}
	p := h.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	h.setLocked(bytes)
	p.wakeLocked()
}

func (h *Hold) setLocked(bytes int64) {
	p, c := h.pool, h.client
	weightMax := p.limits.Shared / 4 // one long download must not keep the client's others out
	c.backlog += min(bytes, weightMax) - min(h.bytes, weightMax)
	c.sealed += bytes - h.bytes
	p.sealed += bytes - h.bytes
	if h.slow {
		p.slow += bytes - h.bytes
	} else if bytes == 0 && c.slow && time.Since(c.slowAt) > slowMemory {
		c.slow = false
	}
	h.bytes = bytes
}

// Release frees the memory. It may be called more than once.
func (h *Hold) Release() { h.Resize(0) }
