package region

import (
	"context"

	"braid/region/regionpb"
)

// AwaitReadable does the waiting part of Read, for callers that must not hold shared resources meanwhile.
func (r *Replica) AwaitReadable(ctx context.Context, req *regionpb.ReadRequest) error {
	if r.completeFor(req) {
		return nil
	}
	return r.awaitComplete(ctx, req.Cut)
}
