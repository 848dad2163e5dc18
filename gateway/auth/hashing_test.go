package auth

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestLoginsAreCheckedOnlyWhileTheirClientsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, cost, timeout = 400, 100 * time.Millisecond, 5 * time.Second
		h := newHashing(2)
		var running, checked, succeeded, refused atomic.Int64
		check := func() {
			if running.Add(1) > 2 {
				t.Error("more than two checks at a time")
			}
			time.Sleep(cost)
			running.Add(-1)
			checked.Add(1)
		}
		var wg sync.WaitGroup
		for range clients {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				switch err := h.run(ctx, check); {
				case err == nil && ctx.Err() == nil:
					succeeded.Add(1)
				case err == rpctypes.ErrTooManyRequests:
					refused.Add(1)
				}
			})
		}
		wg.Wait()
		if want := int64(2 * timeout * 3 / 4 / cost); succeeded.Load() < want || checked.Load() != succeeded.Load() || succeeded.Load()+refused.Load() != clients {
			t.Errorf("%d were checked, %d succeeded (want %d) and %d were refused", checked.Load(), succeeded.Load(), want, refused.Load())
		}

		gone, cancel := context.WithCancel(t.Context())
		cancel()
		if err := h.run(gone, func() { t.Error("the password of a client that has gone was checked") }); err != context.Canceled {
			t.Errorf("a client that has gone: %v", err)
		}
	})
}
