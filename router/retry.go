package router

import (
	"context"
	"time"

	pacing "braid/internal/backoff"
	"braid/internal/stage"
)

// backoff paces the attempts of one request. Each pause is shortened by up to half at random, so that requests that
// failed together do not return together.
type backoff struct {
	pauses pacing.Series
	opts   *Options
}

func newBackoff(o *Options) backoff { return backoff{pacing.New(o.RetryMin, o.RetryMax), o} }

func (r *Router) backoff() backoff { return newBackoff(&r.opts) }

// wait pauses, and returns the error of ctx when that ends first.
func (b *backoff) wait(ctx context.Context) error {
	defer stage.Begin(ctx, stage.Backoff).End()
	pause := b.pauses.Next()
	return pacing.Sleep(ctx, pause-time.Duration(b.opts.Jitter(int64(pause)/2+1)))
}

// retry repeats a request, with pauses, for as long as again accepts its error and the request's time lasts.
func retry[T any](ctx context.Context, pauses backoff, again func(error) bool, request func() (T, error)) (T, error) {
	for {
		resp, err := request()
		if err == nil || !again(err) {
			return resp, err
		}
		if err := pauses.wait(ctx); err != nil {
			return resp, err
		}
	}
}
