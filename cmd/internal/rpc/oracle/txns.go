package oracle

import (
	"context"

	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// Attempt implements router.Oracle.
func (o *Oracle) Attempt(ctx context.Context, fresh bool) (pdpb.AttemptID, error) {
	id, err := o.attempts.Take(ctx, fresh)
	return id, RegionError(err)
}

// allocIDs is order.Client.AllocIDs in either mode: a single group runs its large operations as attempts too (T8).
func (o *Oracle) allocIDs(ctx context.Context, n uint64) (uint64, error) {
	res, err := o.Propose(ctx, order.Event{Kind: order.EventAllocIDs, N: n})
	if err == nil {
		err = res.Err()
	}
	return res.FirstID, err
}

// prefetchIDs ignores a failure: allocIDs then runs when the ids are needed, and reports its own.
func (o *Oracle) prefetchIDs(n uint64, done func(first uint64)) {
	o.ProposeFunc(order.Event{Kind: order.EventAllocIDs, N: n}, func(res order.EventResult, err error) {
		if err == nil && res.Err() == nil {
			done(res.FirstID)
		}
	})
}

// Abort implements router.Oracle.
func (o *Oracle) Abort(ctx context.Context, attempt pdpb.AttemptID) (mvcc.Revision, error) {
	res, err := o.Propose(ctx, order.Event{Kind: order.EventAbort, Attempt: attempt})
	if err == nil {
		err = res.Err()
	}
	return res.Rev, RegionError(err)
}

// abandonsMax bounds the questions of Abandon on their way; one too many is dropped, and the regions ask.
const abandonsMax = 256

// Abandon implements router.Oracle, and is what regions ask when a decision does not come (T6); they
// repeat it, and the client of pd sends it again where a link has lost it.
func (o *Oracle) Abandon(attempt pdpb.AttemptID) {
	if o.abandons.Add(1) > abandonsMax {
		o.abandons.Add(-1)
		return
	}
	o.ProposeFunc(order.Event{Kind: order.EventAbort, Attempt: attempt}, func(order.EventResult, error) { o.abandons.Add(-1) })
}
