package router

import (
	"context"
	"sync"
	"time"
)

// idleContext ends when its request has made no progress for a timeout. A request that is stuck thus fails as soon as
// in etcd, while a long one runs until the client's deadline.
type idleContext struct {
	context.Context
	cancel  context.CancelCauseFunc
	outer   *idleContext // progress counts there too
	timeout time.Duration

	mu      sync.Mutex
	timer   *time.Timer
	last    time.Time // of progress
	working int
}

// workPolls is how often per timeout an overdue request checks whether its Work has ended.
const workPolls = 64

type idleKey struct{}

func (c *idleContext) Value(key any) any {
	if key == (idleKey{}) {
		return c
	}
	return c.Context.Value(key)
}

func idleOf(ctx context.Context) *idleContext {
	c, _ := ctx.Value(idleKey{}).(*idleContext)
	return c
}

// WithIdleTimeout returns a context that is canceled when a timeout has passed without progress.
func WithIdleTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	began := time.Now()
	if d, ok := ctx.Deadline(); ok && d.Sub(began) <= timeout {
		return ctx, func() {}
	}
	c := &idleContext{outer: idleOf(ctx), timeout: timeout, last: began}
	c.Context, c.cancel = context.WithCancelCause(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timer = time.AfterFunc(timeout, c.check)
	return c, func() {
		c.cancel(nil)
		c.timer.Stop()
	}
}

func (c *idleContext) check() {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch left := c.timeout - time.Since(c.last); {
	case c.Err() != nil:
	case left > 0:
		c.timer.Reset(left)
	case c.working > 0:
		c.timer.Reset(c.timeout / workPolls)
	default:
		c.cancel(context.DeadlineExceeded)
	}
}

func (c *idleContext) update(working int, progressed bool) {
	for ; c != nil; c = c.outer {
		c.mu.Lock()
		if c.working += working; progressed {
			c.last = time.Now()
		}
		c.mu.Unlock()
	}
}

// Progress restarts the request timeout of ctx.
func Progress(ctx context.Context) { idleOf(ctx).update(0, true) }

// Work suspends the request timeout of ctx while it runs fn, which must end by itself. Success counts as progress.
func Work(ctx context.Context, fn func() error) error {
	c := idleOf(ctx)
	c.update(1, false)
	err := fn()
	c.update(-1, err == nil)
	return err
}
