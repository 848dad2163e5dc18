// Package budget admits responses by their size, which is not known until they have been read.
//
// A request grows an Account while it builds its response, then seals it into a Hold, which lasts
// until the response is sent. Small accounts never touch the pool.
//
// Accounts wait while they hold memory, so they could deadlock. To prevent that, all but one of them
// stay within Limits.Shared. The remaining one has priority and may grow to Limits.Max: it waits only
// for holds. The owner of a hold must therefore not need the pool in order to release it.
package budget

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"braid/router/stage"
)

var (
	// ErrTooLarge means that one account would exceed Limits.Max.
	ErrTooLarge = errors.New("budget: response is too large")
	// ErrBusy means that memory did not become free in time.
	ErrBusy = errors.New("budget: too many large responses")
)

// Limits size a Pool. It admits Shared+Max bytes in total.
type Limits struct {
	Shared  int64         // bytes of all growing accounts but one
	Max     int64         // bytes of one account
	Wait    time.Duration // for an account's first bytes; 0 is no limit
	Waiters int           // accounts that wait; 0 is no limit
}

// Stats describe a Pool.
type Stats struct {
	Capacity, Used int64
	Waiting        int
	Refused        uint64
	// Starved means that nothing more is admitted until holds are released, and there is demand.
	Starved bool
}

// Pool is memory that accounts share. It is safe for concurrent use.
type Pool struct {
	limits Limits

	mu       sync.Mutex
	growing  int64 // bytes of accounts
	sealed   int64 // bytes of holds
	backlog  int64 // sum of the holds' weights
	priority *Account
	waiters  []*waiter // by ticket
	tickets  uint64
	refused  uint64
}

type waiter struct {
	account *Account
	bytes   int64 // the account's new charge
	granted chan struct{}
}

// NewPool returns an empty pool.
func NewPool(l Limits) *Pool { return &Pool{limits: l} }

func (p *Pool) capacity() int64 { return p.limits.Shared + p.limits.Max }

// Stats returns the current state.
func (p *Pool) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Stats{Capacity: p.capacity(), Used: p.growing + p.sealed, Waiting: len(p.waiters), Refused: p.refused}
	s.Starved = s.Used > s.Capacity || s.Waiting > 0 && !p.hasRoomLocked(p.waiters[0].account, p.waiters[0].bytes)
	return s
}

// hasRoomLocked also keeps new accounts out while clients receive more slowly than responses are built.
func (p *Pool) hasRoomLocked(a *Account, bytes int64) bool {
	return p.growing+p.sealed+bytes-a.charged <= p.capacity() && (a.charged > 0 || p.backlog < p.limits.Shared)
}

// grantLocked raises an account's charge if it can. With promote, the account may take the priority.
func (p *Pool) grantLocked(a *Account, bytes int64, promote bool) bool {
	if !p.hasRoomLocked(a, bytes) {
		return false
	}
	shared := p.growing + bytes - a.charged
	if p.priority != nil {
		shared -= p.priority.charged
	}
	if a != p.priority && shared > p.limits.Shared {
		if !promote || p.priority != nil {
			return false
		}
		p.priority, a.ticket = a, 0 // ahead of all waiters
	}
	p.growing += bytes - a.charged
	a.charged = bytes
	return true
}

// tryLocked grants without overtaking an older account.
func (p *Pool) tryLocked(a *Account, bytes int64, promote bool) bool {
	if a.charged == 0 {
		p.tickets++
		a.ticket = p.tickets
	}
	return (len(p.waiters) == 0 || a.ticket < p.waiters[0].account.ticket) && p.grantLocked(a, bytes, promote)
}

func (p *Pool) try(a *Account, bytes int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return bytes <= p.limits.Max && p.tryLocked(a, bytes, false)
}

// raise waits until an account's charge can be raised.
func (p *Pool) raise(ctx context.Context, a *Account, bytes int64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	first := a.charged == 0
	switch {
	case bytes > p.limits.Max:
		p.refused++
		return ErrTooLarge
	case p.tryLocked(a, bytes, true):
		return nil
	case first && p.limits.Waiters > 0 && len(p.waiters) >= p.limits.Waiters:
		p.refused++
		return ErrBusy
	}
	defer stage.Begin(ctx, stage.Memory).End()
	w := &waiter{a, bytes, make(chan struct{})}
	at, _ := slices.BinarySearchFunc(p.waiters, a.ticket, func(w *waiter, t uint64) int { return cmp.Compare(w.account.ticket, t) })
	p.waiters = slices.Insert(p.waiters, at, w)
	var expired <-chan time.Time
	if first && p.limits.Wait > 0 {
		expired = time.After(p.limits.Wait)
	}
	p.mu.Unlock()
	select {
	case <-w.granted:
	case <-expired:
	case <-ctx.Done():
	}
	p.mu.Lock()
	if a.charged == bytes {
		return nil
	}
	p.waiters = slices.DeleteFunc(p.waiters, func(o *waiter) bool { return o == w })
	p.wakeLocked()
	if ctx.Err() != nil && !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return ctx.Err()
	}
	p.refused++
	return ErrBusy
}

func (p *Pool) wakeLocked() {
	for len(p.waiters) > 0 && p.grantLocked(p.waiters[0].account, p.waiters[0].bytes, true) {
		close(p.waiters[0].granted)
		p.waiters[0], p.waiters = nil, p.waiters[1:]
	}
}

// lower reduces an account's charge.
func (p *Pool) lower(a *Account, bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lowerLocked(a, bytes)
	p.wakeLocked()
}

func (p *Pool) lowerLocked(a *Account, bytes int64) {
	p.growing -= a.charged - bytes
	if a.charged = bytes; bytes == 0 && p.priority == a {
		p.priority = nil
	}
}

// seal replaces an account's charge by a hold in one step.
func (p *Pool) seal(a *Account, bytes int64) *Hold {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lowerLocked(a, 0)
	h := &Hold{pool: p}
	p.resizeLocked(h, bytes)
	return h
}

// Hold is the memory of a complete message. A nil Hold is empty.
type Hold struct {
	pool  *Pool
	bytes int64 // guarded by pool.mu
}

// Hold charges memory that is already allocated, even beyond the capacity.
func (p *Pool) Hold(bytes int64) *Hold {
	h := &Hold{pool: p}
	h.Resize(bytes)
	return h
}

// Acquire waits for room for a message of known size. One above Limits.Max waits for that much.
func (p *Pool) Acquire(ctx context.Context, bytes int64) (*Hold, error) {
	a := Account{Pool: p}
	if err := a.Grow(ctx, min(bytes, p.limits.Max)); err != nil {
		return nil, err
	}
	return a.Seal(bytes), nil
}

// Resize changes the charge without waiting.
func (h *Hold) Resize(bytes int64) {
	if h == nil {
		return
	}
	p := h.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resizeLocked(h, bytes)
}

func (p *Pool) resizeLocked(h *Hold, bytes int64) {
	weightMax := p.limits.Shared / 4 // one long download must not keep all others out
	p.backlog += min(bytes, weightMax) - min(h.bytes, weightMax)
	p.sealed += bytes - h.bytes
	h.bytes = bytes
	p.wakeLocked()
}

// Release frees the memory. It may be called more than once.
func (h *Hold) Release() { h.Resize(0) }
