package router

import (
	"context"
	"time"

	"braid/internal/stage"
)

// backoff is the series of pauses between the attempts of one request: doubling from min to max,
// each shortened by up to a half at random so that many requests that failed together do not
// come back together.
type backoff struct {
	next time.Duration
	opts *Options
}

func (r *Router) backoff() backoff { return backoff{next: r.opts.RetryMin, opts: &r.opts} }

// wait pauses, and returns the error of ctx when that ends first.
func (b *backoff) wait(ctx context.Context) error {
	defer stage.Begin(ctx, stage.Backoff).End()
	d := b.next - time.Duration(b.opts.Jitter(int64(b.next)/2+1))
	b.next = min(2*b.next, b.opts.RetryMax)
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}
