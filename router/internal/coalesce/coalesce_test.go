package coalesce

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// slowEcho returns its items after a second.
func slowEcho(ctx context.Context, items []int) ([]int, error) {
	select {
	case <-time.After(time.Second):
		return items, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestLaterCallersShareTheNextBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Group[string, int, []int]
		var sizes []int
		run := func(ctx context.Context, items []int) ([]int, error) {
			sizes = append(sizes, len(items))
			return slowEcho(ctx, items)
		}
		var callers sync.WaitGroup
		for i := range 1 + BatchMax + 7 {
			callers.Go(func() {
				if got, err := g.Do(t.Context(), "a", []int{i}, run); err != nil || !slices.Contains(got, i) {
					t.Errorf("item %d is not in its result: %v", i, err)
				}
			})
			synctest.Wait()
		}
		began := time.Now()
		if _, err := g.Do(t.Context(), "b", []int{0}, slowEcho); err != nil || time.Since(began) != time.Second {
			t.Errorf("another key took %v: %v", time.Since(began), err)
		}
		callers.Wait()
		if !slices.Equal(sizes, []int{1, BatchMax, 7}) || len(g.queues) != 0 {
			t.Errorf("batches of %v, and %d queues left", sizes, len(g.queues))
		}
	})
}

func TestBatchOutlivesTheCallerThatRunsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Group[string, int, []int]
		var callers sync.WaitGroup
		for i, c := range []struct {
			timeout time.Duration
			want    error
		}{{time.Hour, nil}, {1500 * time.Millisecond, context.DeadlineExceeded}, {time.Hour, nil}} {
			callers.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				got, err := g.Do(ctx, "a", []int{i}, slowEcho)
				if !errors.Is(err, c.want) || err == nil && !slices.Contains(got, i) {
					t.Errorf("caller %d: %v, %v; want %v", i, got, err, c.want)
				}
			})
			synctest.Wait()
		}
		callers.Wait()
	})
}
