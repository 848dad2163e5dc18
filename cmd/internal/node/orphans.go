package node

import (
	"context"
	"time"

	"braid/cmd/internal/task"
	"braid/pd/pdpb"
)

// awaitCurrentDirectory delays reconciliation if the store has logs without state (Q3). A log does not name its
// replica, so a directory from before that replica was added would have it deleted. It fails only if the node stops.
func (r *regions) awaitCurrentDirectory() error {
	n := r.node
	if !r.HasOrphans() || !n.oracle.MultiGroup() {
		return nil
	}
	var started pdpb.ReadPoint
	for known := false; task.Sleep(n.tasks.Context(), proposeRetry) == nil; {
		if !known {
			ctx, cancel := context.WithTimeout(n.tasks.Context(), n.requestTimeout())
			point, err := n.oracle.ReadPoint(ctx)
			cancel()
			started, known = point, err == nil
		} else if _, ok := r.order.DirectoryThrough(started.Cut); ok {
			return nil
		}
		n.oracle.WantMark(started.Cut)
	}
	return n.tasks.Context().Err()
}

// orphanLoop deletes the logs that a crash left without state, if their regions have merged since.
func (r *regions) orphanLoop() {
	n := r.node
	var started pdpb.ReadPoint
	for known := false; r.HasOrphans() && task.Sleep(n.tasks.Context(), time.Second) == nil; {
		if !n.oracle.MultiGroup() {
			continue
		}
		if !known {
			point, err := n.oracle.ReadPoint(n.tasks.Context()) // fails while pd has no quorum
			started, known = point, err == nil
		} else if d, ok := r.order.DirectoryThrough(started.Cut); ok {
			r.DiscardEndedOrphans(d.Regions)
		}
	}
}
