package node

import (
	"time"

	"braid/pd/pdpb"
)

// orphanLoop deletes the logs that a crash left without state, if their regions have merged since.
func (r *regions) orphanLoop() {
	n := r.node
	var started pdpb.ReadPoint
	for known := false; r.HasOrphans() && pauseFor(n.ctx, time.Second) == nil; {
		if !n.oracle.MultiGroup() {
			continue
		}
		if !known {
			point, err := n.oracle.ReadPoint(n.ctx) // fails while pd has no quorum
			started, known = point, err == nil
		} else if d, ok := r.order.DirectoryThrough(started.Cut); ok {
			r.DiscardEndedOrphans(d.Regions)
		}
	}
}
