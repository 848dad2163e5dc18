package order

import (
	"context"
	"sync"
	"time"

	"braid/pd/pdpb"
)

// A store takes attemptBlock ids from pd at a time and uses them for at most attemptBlockAge: ids tell
// which attempt is older, and pd forgets old attempts.
const (
	attemptBlock    = 64
	attemptBlockAge = 2 * time.Second
)

// AttemptIDs hands out ids for transaction attempts (T4). It is safe for concurrent use.
type AttemptIDs struct {
	// Alloc returns the first of n consecutive unused ids, as Client.AllocIDs does.
	Alloc func(ctx context.Context, n uint64) (uint64, error)
	// Now is a monotonic clock.
	Now func() time.Duration

	mu         sync.Mutex // held during Alloc: all other callers need the same block
	next, left uint64
	until      time.Duration
}

// Take returns an unused id. If fresh is set, the id is above all that pd allocated before the call.
func (a *AttemptIDs) Take(ctx context.Context, fresh bool) (pdpb.AttemptID, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.left == 0 || fresh || a.Now() > a.until {
		first, err := a.Alloc(ctx, attemptBlock)
		if err != nil {
			return 0, err
		}
		a.next, a.left, a.until = first, attemptBlock, a.Now()+attemptBlockAge
	}
	id := a.next
	a.next++
	a.left--
	return pdpb.AttemptID(id), nil
}
