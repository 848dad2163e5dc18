package admission

import (
	"context"
	"errors"
	"sync"
	"time"
)

// ErrRefused says that a request has not run, and will not.
var ErrRefused = errors.New("admission: too many requests")

// tickEvery bounds how late a waiter expires, or a stall is noticed.
const tickEvery = 25 * time.Millisecond

// Gate is a Queue with a clock. It is safe for concurrent use, and has no goroutine while nothing waits.
type Gate struct {
	origin time.Time

	mu      sync.Mutex
	queue   *Queue
	ticking bool
}

// NewGate returns an empty gate.
func NewGate(l Limits) *Gate {
	return &Gate{origin: time.Now(), queue: NewQueue(l, func(r *Request) { close(r.woken) })}
}

// Enter waits for at most patience until a request may start, and returns how long that took. It fails with ErrRefused
// or the context's error. Leave must follow if it succeeds.
func (g *Gate) Enter(ctx context.Context, flow []byte, r *Request, patience time.Duration) (waited time.Duration, err error) {
	g.mu.Lock()
	began := time.Since(g.origin)
	r.StartBy = began + patience
	state := g.queue.Arrive(began, flow, r)
	if state == Waiting {
		if r.woken = make(chan struct{}); !g.ticking {
			g.ticking = true
			time.AfterFunc(tickEvery, g.tick)
		}
	}
	g.mu.Unlock()
	if state == Waiting {
		select {
		case <-r.woken:
			state = r.state // only Leave changes it now
		case <-ctx.Done():
		}
		if waited = time.Since(g.origin) - began; ctx.Err() != nil {
			g.Leave(r, false)
			return waited, ctx.Err()
		}
	}
	if state != Running {
		return waited, ErrRefused
	}
	return waited, nil
}

// Leave is Queue.Finish.
func (g *Gate) Leave(r *Request, served bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.queue.Finish(time.Since(g.origin), r, served)
}

func (g *Gate) tick() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.queue.Tick(time.Since(g.origin))
	if g.ticking = g.queue.waiting > 0; g.ticking {
		time.AfterFunc(tickEvery, g.tick)
	}
}

// Stats is Queue.Stats.
func (g *Gate) Stats() Stats {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.queue.Stats(time.Since(g.origin))
}

// TakeDeferred is Queue.TakeDeferred.
func (g *Gate) TakeDeferred() map[uint64]int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.queue.TakeDeferred()
}

// TakeUse is Queue.TakeUse.
func (g *Gate) TakeUse() []Use {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.queue.TakeUse(time.Since(g.origin))
}

// SetShares is Queue.SetShares.
func (g *Gate) SetShares(shares map[string]float64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.queue.SetShares(time.Since(g.origin), shares)
}
