package order

import (
	"context"
	"sync"
	"time"

	"braid/pd/pdpb"
)

// A store takes attemptBlock ids from pd at a time and uses them for at most attemptBlockAge: ids tell
// which attempt is older, and pd forgets old attempts. A busy store takes up to busyAttemptBlock, but
// only as many as last about attemptBlockUse: until a block is used up, its attempts get contended
// locks before those of stores with later blocks (T5).
const (
	attemptBlock     = 64
	busyAttemptBlock = 512
	attemptBlockUse  = 250 * time.Millisecond
	attemptBlockAge  = 2 * time.Second
)

// AttemptIDs hands out ids for transaction attempts (T4). It is safe for concurrent use.
type AttemptIDs struct {
	// Alloc returns the first of n consecutive unused ids, as Client.AllocIDs does.
	Alloc func(ctx context.Context, n uint64) (uint64, error)
	// Prefetch is Alloc without blocking. It calls done only on success. Optional.
	Prefetch func(n uint64, done func(first uint64))
	// Now is a monotonic clock.
	Now func() time.Duration

	mu    sync.Mutex // held during Alloc: all other callers need the same block
	block idBlock
	spare chan idBlock // receives the successor of block; nil until that is requested
}

type idBlock struct {
	first, size, used uint64
	since             time.Duration
}

// Take returns an unused id. If fresh is set, the id is above all that pd allocated before the call.
func (a *AttemptIDs) Take(ctx context.Context, fresh bool) (pdpb.AttemptID, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := &a.block
	if b.used == b.size {
		select {
		case *b = <-a.spare:
			a.spare = nil
		default:
		}
	}
	if b.used == b.size || fresh || a.Now()-b.since > attemptBlockAge {
		size := uint64(attemptBlock)
		if b.used == b.size && a.spare != nil {
			size = min(2*b.size, busyAttemptBlock) // demand has outrun the prefetch
		}
		first, err := a.Alloc(ctx, size)
		if err != nil {
			return 0, err
		}
		// An outstanding prefetch may hold lower ids.
		*b, a.spare = idBlock{first: first, size: size, since: a.Now()}, nil
	}
	id := b.first + b.used
	if b.used++; b.used == b.size/4 && a.Prefetch != nil {
		spare, since := make(chan idBlock, 1), a.Now()
		a.spare = spare
		size := min(2*b.size, busyAttemptBlock)
		if since-b.since > attemptBlockUse {
			size = max(b.size/2, attemptBlock)
		}
		a.Prefetch(size, func(first uint64) { spare <- idBlock{first: first, size: size, since: since} })
	}
	return pdpb.AttemptID(id), nil
}
