package oracle

import (
	"context"
	"time"

	"braid/cmd/internal/base/task"
	"braid/pd/pdpb"
)

// AwaitDirectory waits until the directory has every change through a cut. A node without a replica of PD fetches
// directories apart from the stream of cuts.
func (o *Oracle) AwaitDirectory(ctx context.Context, cut pdpb.Cut) error {
	if err := o.AwaitCut(ctx, cut); err != nil || o.PDGroup().HasRole(o.cfg.Self, pdpb.Voter) {
		return err
	}
	return task.Poll(ctx, time.Millisecond, func() bool {
		_, current := o.Client.DirectoryThrough(cut)
		return current
	})
}
