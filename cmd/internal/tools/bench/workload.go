package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
)

// Workload replaces the mix of a Load with requests whose effects are checked. Each value serves one run.
type Workload interface {
	// start precedes the first request. What it starts ends with ctx, in goroutines of r.background.
	start(ctx context.Context, r *run) error
	// send sends one request on the goroutine of a client.
	send(ctx context.Context, c *client) error
	// check follows the last request. It waits for outstanding effects until ctx ends.
	check(ctx context.Context) error
}

// ErrCheckFailed marks the errors that report wrong behaviour of the store.
var ErrCheckFailed = errors.New("check failed")

// verdict keeps the first violation. It is safe for concurrent use.
type verdict struct {
	mu    sync.Mutex
	first error
}

func (v *verdict) violate(format string, args ...any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.first == nil {
		v.first = fmt.Errorf("%w: %s", ErrCheckFailed, fmt.Sprintf(format, args...))
	}
}

func (v *verdict) err() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.first
}

func workloadKind(name string, w Workload) *kind {
	return &kind{name: name, send: func(ctx context.Context, c *client) (bool, error) { return false, w.send(ctx, c) }}
}

// measureWorkload is measure between the start and the check of the load's workload.
func (r *run) measureWorkload(ctx context.Context) (*Report, error) {
	background, stop := context.WithCancel(ctx)
	defer r.background.Wait()
	defer stop()
	if err := r.load.Workload.start(background, r); err != nil {
		return nil, err
	}
	report, err := r.measure(ctx, r.conns)
	if err != nil || ctx.Err() != nil {
		return report, err
	}
	wait, cancel := context.WithTimeout(ctx, r.opts.Timeout)
	defer cancel()
	err = r.load.Workload.check(wait)
	if ctx.Err() != nil {
		return report, ctx.Err() // an interrupted check proves nothing
	}
	return report, err
}
