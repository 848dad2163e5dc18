package backoff

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestPausesDoubleUntilTheContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		began := time.Now()
		var woke []float64
		for s := New(time.Second, 5*time.Second); s.Wait(ctx) == nil; {
			woke = append(woke, time.Since(began).Seconds())
		}
		if want := []float64{1, 3, 7, 12, 17}; !slices.Equal(woke, want) || time.Since(began) != 20*time.Second {
			t.Errorf("woke after %v seconds and ended after %v, want %v and 20s", woke, time.Since(began), want)
		}
		if err := Sleep(ctx, 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("with an ended context: %v", err)
		}
	})
}
