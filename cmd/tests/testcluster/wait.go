//go:build linux

package testcluster

import (
	"cmp"
	"context"
	"testing"
	"time"

	"braid/cmd/tests/proc"
)

// Within returns a context that ends after a time, or with the test.
func Within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

// Bounds are a suite's time limits. They detect hangs and do not measure speed.
type Bounds struct {
	// Timeout limits a wait, a start or a request.
	Timeout time.Duration
	// Interval is the pause between the attempts of a wait. If IntervalMax is set, it doubles up to that.
	Interval, IntervalMax time.Duration
	// Attempt limits the context of one attempt, and Command the run of a command. Zero sets no limit.
	Attempt, Command time.Duration
	// Report, if set, is how often a long wait logs its error.
	Report time.Duration
}

// WithTimeout returns the bounds with another Timeout.
func (b Bounds) WithTimeout(timeout time.Duration) Bounds {
	b.Timeout = timeout
	return b
}

// Context ends after the timeout, or with the test.
func (b Bounds) Context(t *testing.T) context.Context { return Within(t, b.Timeout) }

// Retry repeats try until it succeeds, the timeout passes or ctx ends. It then returns the last error that the end of
// the wait did not cause.
func (b Bounds) Retry(ctx context.Context, try func(context.Context) error) (last error) {
	ctx, cancel := context.WithTimeout(ctx, b.Timeout)
	defer cancel()
	for pause := b.Interval; ; pause = max(pause, min(2*pause, b.IntervalMax)) {
		attempt, cancel := context.WithTimeout(ctx, cmp.Or(b.Attempt, b.Timeout))
		err := try(attempt)
		cancel()
		if err == nil || last == nil || ctx.Err() == nil {
			last = err
		}
		if err == nil || proc.Wait(ctx, pause) != nil {
			return last
		}
	}
}

// Eventually ends the test unless try succeeds within the timeout.
func (b Bounds) Eventually(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	reported := time.Now()
	if err := b.Retry(t.Context(), func(ctx context.Context) error {
		err := try(ctx)
		if err != nil && b.Report > 0 && time.Since(reported) > b.Report {
			reported = time.Now()
			t.Logf("%s: still waiting: %v", what, err)
		}
		return err
	}); err != nil {
		t.Fatalf("%s: still failing after %s: %v", what, b.Timeout, err)
	}
}
