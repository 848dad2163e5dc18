package router

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

const (
	// renewals is how often locks are renewed per request timeout, which is about their lifetime.
	renewals = 8
	// manyRegions is the number of participants from which a retried transaction counts as long.
	manyRegions = 16
	// sweepTimePerKey is a generous bound on how long replicas take to delete a key.
	sweepTimePerKey = 200 * time.Microsecond
)

// lockKeeper renews the locks of an attempt until it prepares. It also remembers, for the transaction's next attempts,
// that it is a long one. It is safe for concurrent use.
type lockKeeper struct {
	r    *Router
	long atomic.Bool

	mu    sync.Mutex
	held  []heldLock
	timer *time.Timer
}

type heldLock struct {
	region *pdpb.Descriptor
	lock   regionpb.ReleaseRequest
}

type keeperKey struct{}

// markLong tells the attempt that is being evaluated that it will take long. Its leaders hear of that at once.
func markLong(ctx context.Context) {
	if k, _ := ctx.Value(keeperKey{}).(*lockKeeper); k != nil && !k.long.Load() {
		k.renewAll()
	}
}

// add takes a granted lock.
func (k *lockKeeper) add(l heldLock) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.held = append(k.held, l); k.timer == nil {
		k.timer = time.AfterFunc(k.r.opts.RequestTimeout/renewals, k.renewAll)
	}
	if k.long.Load() {
		k.renew(l)
	}
}

func (k *lockKeeper) renew(l heldLock) { k.r.leaders.Renew(*l.region, &l.lock) }

func (k *lockKeeper) renewAll() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.timer == nil {
		return
	}
	k.long.Store(true)
	for _, l := range k.held {
		k.renew(l)
	}
	k.timer.Reset(k.r.opts.RequestTimeout / renewals)
}

// stop ends the renewals of the current attempt.
func (k *lockKeeper) stop() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.timer != nil {
		k.timer.Stop()
	}
	k.held, k.timer = nil, nil
}

// lockInOrder takes all locks of a long attempt in key order (T5). When a region ahead has split, merged or changed
// its leader, it plans the rest again and keeps what it holds: with many regions, some always have (T10).
// furthest is the highest number of locks that any attempt of the transaction got.
func (a *attempt) lockInOrder(ctx context.Context, age pdpb.AttemptID, furthest *int) error {
	a.grants = nil
	for b, since := a.r.backoff(), time.Now(); len(a.grants) < len(a.parts); {
		n := len(a.grants)
		g, err := a.lock(ctx, n, age)
		if err == nil {
			a.grants, b, since = append(a.grants, g), a.r.backoff(), time.Now()
			if n >= *furthest {
				*furthest = n + 1
				Progress(ctx)
			}
			continue
		}
		// A region that stays unavailable must not keep the others locked.
		if !moved(err) || time.Since(since) > a.r.opts.RequestTimeout/(4*renewals) || b.wait(ctx) != nil || !a.replan(ctx, n) {
			a.grants = append(a.grants, g)
			for i := range a.grants {
				a.release(i)
			}
			return err
		}
	}
	return nil
}

// moved reports whether a lock was refused because the directory or the leader hint was out of date.
func moved(err error) bool {
	code := codeOf(err)
	return code == regionpb.EpochMismatch || code == regionpb.RegionNotFound || code == regionpb.NotLeader || errors.Is(err, ErrNotSent)
}

// replan replaces the participants from the n-th on. It fails if the first n would be different too.
func (a *attempt) replan(ctx context.Context, n int) bool {
	sameSpan := func(x, y mvcc.Span) bool { return x.Covers(y) && y.Covers(x) }
	sameLock := func(x, y regionpb.LockSpan) bool {
		return x.Lease == y.Lease && x.Exclusive == y.Exclusive && sameSpan(x.Span, y.Span)
	}
	parts, err := a.job.participants(ctx, a.r.oracle.Regions())
	if err != nil || len(parts) < n || !slices.EqualFunc(parts[:n], a.parts[:n], func(x, y participant) bool {
		return x.region.ID == y.region.ID && x.term == y.term && sameSpan(x.region.Span, y.region.Span) && slices.EqualFunc(x.locks, y.locks, sameLock)
	}) {
		return false
	}
	a.parts = parts
	return true
}

// refreshID gives a long attempt a new id for its prepares. PD aborts ids below those that it has forgotten (T3), and
// other transactions may have pushed this one there (T10).
func (a *attempt) refreshID(ctx context.Context) error {
	id, err := retry(ctx, a.r.backoff(), readAgain, func() (pdpb.AttemptID, error) { return a.r.oracle.Attempt(ctx, true) })
	if err == nil {
		a.id = id
	}
	return err
}

// awaitSweeps delays the response to a committed transaction until this node can read the regions that write bulk
// effects, so that the client's next request does not time out behind them. It gives up before the client's deadline.
func (a *attempt) awaitSweeps(ctx context.Context) {
	var spans []mvcc.Span
	wait := a.r.opts.RequestTimeout
	for _, w := range a.work {
		if w.bulkKeys > 0 {
			spans = append(spans, mvcc.Key(w.effects[0].Key))
			wait += time.Duration(w.bulkKeys) * sweepTimePerKey
		}
	}
	if len(spans) == 0 {
		return
	}
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/4*3)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	// The transaction has succeeded whatever happens here.
	_ = Work(ctx, func() error {
		p, err := a.r.readPoint(ctx)
		if err == nil {
			_, _, err = a.r.reader.visit(ctx, spans, p.view(0))
		}
		return err
	})
}
