package bench

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// Each calls do for every number below count, from several workers. The first error cancels the rest.
func Each(ctx context.Context, workers int, count int64, do func(ctx context.Context, worker int, n int64) error) error {
	g, ctx := errgroup.WithContext(ctx)
	var next atomic.Int64
	for worker := range workers {
		g.Go(func() error {
			for n := next.Add(1) - 1; n < count && ctx.Err() == nil; n = next.Add(1) - 1 {
				if err := do(ctx, worker, n); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
	}
	return g.Wait()
}
