//go:build linux

package testcluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestRetryKeepsItsBounds(t *testing.T) {
	refused := errors.New("refused")
	refuse := func(context.Context) error { return refused }
	hang := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	for _, tt := range []struct {
		bounds      Bounds
		later       func(context.Context) error
		wantSeconds string
		want        error
	}{
		{Bounds{Interval: 3 * time.Second}, func(context.Context) error { return nil }, "[0 3]", nil},
		{Bounds{Interval: 3 * time.Second}, refuse, "[0 3 6 9]", refused},
		{Bounds{Interval: time.Second, IntervalMax: 3 * time.Second}, refuse, "[0 1 3 6 9]", refused},
		{Bounds{Interval: time.Second}, hang, "[0 1]", refused},
		{Bounds{Interval: time.Second, Attempt: 3 * time.Second}, hang, "[0 1 5 9]", context.DeadlineExceeded},
	} {
		synctest.Test(t, func(t *testing.T) {
			var seconds []float64
			began := time.Now()
			err := tt.bounds.WithTimeout(10*time.Second).Retry(t.Context(), func(ctx context.Context) error {
				if seconds = append(seconds, time.Since(began).Seconds()); len(seconds) == 1 {
					return refused
				}
				return tt.later(ctx)
			})
			if err != tt.want || fmt.Sprint(seconds) != tt.wantSeconds || time.Since(began) > 10*time.Second {
				t.Errorf("%+v: attempts at %v s, and %v after %v", tt.bounds, seconds, err, time.Since(began))
			}
		})
	}
}
