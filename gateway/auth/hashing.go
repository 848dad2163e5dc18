package auth

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

const (
	// hashWaitMax is for a caller without a deadline. It is about what other requests wait at the gateway by default.
	hashWaitMax = 5 * time.Second
	// hashWaitersMax is about what one core can check in that time at bcrypt's lowest cost. Logins need no
	// credentials, so they wait here and take no place from the gateway's other requests.
	hashWaitersMax = 4096
)

// hashing bounds the passwords that are checked at a time. A check takes tens of milliseconds of CPU, so hundreds at
// once would starve other requests, and would all end after their clients had given up.
type hashing struct {
	turns   chan struct{}
	waiters atomic.Int64
	took    atomic.Int64 // nanoseconds, of the last check
}

func newHashing(atOnce int) *hashing { return &hashing{turns: make(chan struct{}, atOnce)} }

// run calls check in its turn. It fails with "too many requests" if the turn does not come while there is time left.
func (h *hashing) run(ctx context.Context, check func()) error {
	select {
	case h.turns <- struct{}{}:
	default:
		if err := h.wait(ctx); err != nil {
			return err
		}
	}
	defer func() { <-h.turns }()
	if err := ctx.Err(); err != nil {
		return err
	}
	began := time.Now()
	check()
	h.took.Store(int64(time.Since(began)))
	return nil
}

// wait leaves a quarter of the caller's time, and at least that of two checks, for the check and the response.
func (h *hashing) wait(ctx context.Context) error {
	defer h.waiters.Add(-1)
	if h.waiters.Add(1) > hashWaitersMax {
		return rpctypes.ErrTooManyRequests
	}
	patience := hashWaitMax
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		patience = left - max(left/4, 2*time.Duration(h.took.Load()))
	}
	expired := time.NewTimer(patience)
	defer expired.Stop()
	select {
	case h.turns <- struct{}{}:
		return nil
	case <-expired.C:
		return rpctypes.ErrTooManyRequests
	case <-ctx.Done():
		return ctx.Err()
	}
}
