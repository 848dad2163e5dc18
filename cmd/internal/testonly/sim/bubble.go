package sim

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"
)

// The routers' goroutines run only while the world's goroutine waits in settle. They may read the world, and change it
// only through errands. The world sorts those, and resumes one goroutine at a time, so the Go scheduler decides nothing.

// routerStep is how much of the routers' time passes in a step. It makes an election timeout about a second, which the
// region client's constants assume. In an overload or health scenario, their time is the world's instead.
const routerStep = 20 * time.Millisecond

// bubble is what the world shares with the routers' goroutines.
type bubble struct {
	mu     sync.Mutex
	posted []*errand

	waiting []*errand // started, in order
	paused  []*errand // not started, because their stores are paused
	wakes   []func()  // each starts or cancels goroutines
}

// errand is something that a goroutine asks of the world.
type errand struct {
	key     string   // orders errands that were posted at the same instant
	req     *request // may be nil
	ctx     context.Context
	expired <-chan struct{}

	front *frontend
	at    time.Time
	start func()
	fail  func(error) // nil if nobody waits

	poll    func() // optional; runs in each step until there is a result
	abandon func() // optional; runs if the caller stops waiting
	resume  func() // set with the result
	due     time.Duration
}

func (f *frontend) post(e *errand) {
	b := &f.s.w.bubble
	e.front, e.at = f, time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.posted = append(b.posted, e)
}

// tell has the world run do, unless the store has crashed or the request has vanished.
func (f *frontend) tell(key string, r *request, do func()) {
	f.post(&errand{key: key, req: r, start: do})
}

// submit has the world run start, and passes the first result to reply.
func submit[T any](f *frontend, e *errand, start func(done func(T, error)), reply func(T, error)) {
	done := func(value T, err error) {
		if e.resume == nil {
			e.resume, e.due = func() { reply(value, err) }, f.s.w.now+f.s.w.descheduled()
		}
	}
	e.start = func() { start(done) }
	e.fail = func(err error) { done(*new(T), err) }
	f.post(e)
}

// await is submit for a caller that blocks. The world notices the end of ctx for it.
func await[T any](ctx context.Context, f *frontend, e *errand, start func(done func(T, error))) (value T, err error) {
	resumed := make(chan struct{})
	e.ctx, e.req = ctx, requestOf(ctx)
	submit(f, e, start, func(v T, failed error) {
		value, err = v, failed
		close(resumed)
	})
	<-resumed
	return value, err
}

// descheduled is how long a goroutine waits for a processor. Overload scenarios model that in cpu.go.
func (w *World) descheduled() time.Duration {
	switch {
	case w.calm || w.aim.productTimers() || !w.chance(4):
		return 0
	case !w.quiet && w.chance(25):
		return time.Duration(w.rng.IntN(60)) * time.Millisecond
	}
	return time.Millisecond
}

// interrupted returns why the caller does not wait any more, or nil.
func (e *errand) interrupted() error {
	if e.orphaned() {
		return context.Canceled
	}
	select {
	case <-e.expired:
		return context.DeadlineExceeded
	default:
	}
	if e.ctx != nil {
		return e.ctx.Err()
	}
	return nil
}

func (e *errand) orphaned() bool { return e.front.closed || e.req != nil && e.req.gone }

// frozen says that the goroutine belongs to a paused process.
func (e *errand) frozen() bool { return !e.orphaned() && e.front.s.paused() }

// settle lets time pass until all other goroutines are blocked. Even a nanosecond gives the next goroutine an instant
// of its own, so that its timers do not fire together with those of another.
func settle(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// jitter is router.Options.Jitter. It depends only on the time, because goroutines call it in any order.
func (w *World) jitter(n int64) int64 {
	return int64(rand.NewPCG(w.cfg.Seed, uint64(time.Now().UnixNano())).Uint64() % uint64(n))
}

// stepRouters lets d of the routers' time pass, and runs their goroutines until all wait for a later step.
func (w *World) stepRouters(d time.Duration) {
	b := &w.bubble
	b.wake()
	settle(d)
	for _, e := range b.waiting {
		if e.resume == nil && e.poll != nil && !e.frozen() {
			e.poll()
		}
	}
	const roundsMax = 1000
	for range roundsMax {
		if !w.runErrands() {
			return
		}
	}
	w.fail("LIVENESS: a router makes %d calls without a pause", roundsMax)
}

func (b *bubble) wake() {
	for _, wake := range b.wakes {
		wake()
		settle(time.Nanosecond)
	}
	b.wakes = nil
}

// runErrands starts what was posted and resumes the goroutines that have a result. It reports whether more is to do.
func (w *World) runErrands() (more bool) {
	b := &w.bubble
	posted := append(b.paused, b.posted...)
	b.paused, b.posted = nil, nil
	slices.SortStableFunc(posted, func(x, y *errand) int {
		return cmp.Or(x.at.Compare(y.at), cmp.Compare(x.front.s.i, y.front.s.i), strings.Compare(x.key, y.key))
	})
	for _, e := range posted {
		if e.frozen() {
			b.paused = append(b.paused, e)
			continue
		}
		if e.interrupted() == nil {
			w.event("s%d runs %q", e.front.s.i, e.key)
			e.start()
		}
		if e.fail != nil {
			b.waiting = append(b.waiting, e)
		}
	}
	b.waiting = slices.DeleteFunc(b.waiting, func(e *errand) bool {
		if e.frozen() {
			return false
		}
		if e.resume == nil {
			err := e.interrupted()
			if err == nil {
				return false
			}
			if e.fail(err); e.abandon != nil && !e.orphaned() {
				b.wakes = append(b.wakes, e.abandon)
			}
		}
		if e.due > w.now && !e.orphaned() {
			return false
		}
		e.resume()
		settle(time.Nanosecond)
		return true
	})
	b.wake()
	return len(b.posted) > 0
}

// stopRouters ends all goroutines, as the end of a bubble requires.
func (w *World) stopRouters() {
	for _, s := range w.stores {
		if s.front != nil {
			s.front.close()
		}
	}
	for w.bubble.wake(); w.runErrands(); {
	}
}
