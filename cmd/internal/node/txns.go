package node

import (
	"context"
	"errors"
	"time"

	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region"
)

// lockTime is how long what is granted to a coordinator is kept for it.
func lockTime(request time.Duration) time.Duration { return request + time.Second }

// lockLimits are the times of locks in ticks: seconds, however long a tick is. A lock lasts for longer
// than a request may wait, and a long attempt renews it (T10). Where
// its coordinator has gone it ends at once.
// The waits for a lock and for a decision grow with down, the time that a store may be silent.
func lockLimits(tick, request, down time.Duration) region.Limits {
	ticks := func(d time.Duration) int { return max(1, int(d/tick)) }
	return region.Limits{
		LockTicksMax: ticks(lockTime(request)), LockWaitTicksMax: ticks(4*time.Second + down),
		AbortTicks: ticks(2 * down), StandBackTicks: ticks(300 * time.Millisecond),
		SplitWaitTicks: ticks(500 * time.Millisecond),
	}
}

// Attempt implements router.Oracle.
func (o *oracle) Attempt(ctx context.Context, fresh bool) (pdpb.AttemptID, error) {
	id, err := o.attempts.Take(ctx, fresh)
	return id, orderError(err)
}

// allocIDs is order.Client.AllocIDs in either mode: a single group runs its large operations as attempts too (T8).
func (o *oracle) allocIDs(ctx context.Context, n uint64) (uint64, error) {
	res, err := o.Propose(ctx, order.Event{Kind: order.EventAllocIDs, N: n})
	if err == nil {
		err = res.Err()
	}
	return res.FirstID, err
}

// prefetchIDs ignores a failure: allocIDs then runs when the ids are needed, and reports its own.
func (o *oracle) prefetchIDs(n uint64, done func(first uint64)) {
	o.ProposeFunc(order.Event{Kind: order.EventAllocIDs, N: n}, func(res order.EventResult, err error) {
		if err == nil && res.Err() == nil {
			done(res.FirstID)
		}
	})
}

// Abort implements router.Oracle.
func (o *oracle) Abort(ctx context.Context, attempt pdpb.AttemptID) (mvcc.Revision, error) {
	res, err := o.Propose(ctx, order.Event{Kind: order.EventAbort, Attempt: attempt})
	if err == nil {
		err = res.Err()
	}
	return res.Rev, orderError(err)
}

// abandonsMax bounds the questions of Abandon on their way; one too many is dropped, and the regions ask.
const abandonsMax = 256

// Abandon implements router.Oracle, and is what regions ask when a decision does not come (T6); they
// repeat it, and the client of pd sends it again where a link has lost it.
func (o *oracle) Abandon(attempt pdpb.AttemptID) {
	if o.abandons.Add(1) > abandonsMax {
		o.abandons.Add(-1)
		return
	}
	o.ProposeFunc(order.Event{Kind: order.EventAbort, Attempt: attempt}, func(order.EventResult, error) { o.abandons.Add(-1) })
}

// formatLevel is the level of the cluster as far as this node knows.
func (n *Node) formatLevel() pdpb.Level { return n.table().Level }

// errOneRegion refuses what needs several regions.
var errOneRegion = errors.New(`node: a single-group store has one region; "braid pd convert multi-group" converts it`)
