package node

import (
	"time"

	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/server/member/peering"
	"braid/pd"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

// bootstrap describes the new cluster; it is nil on a node that joined later. Every founder computes
// one, pd's first leader proposes its own, and the one in pd's log counts.
func (n *Node) bootstrap() *pd.Bootstrap {
	b := &pd.Bootstrap{ClusterID: n.cluster, Mode: n.initialMode(), Stores: n.founders()}
	if len(b.Stores) == 0 {
		return nil
	}
	if n.restored != nil {
		b.Restored, b.Settings = restore.Bootstrap(n.restored, b.Mode, time.Now()), n.restored.Settings
	}
	switch {
	case n.initialMode() == pdpb.SingleGroup:
		b.Regions = []pdpb.Descriptor{peering.InitialPD(&n.identity)}
	case n.restored != nil:
		b.Regions = restore.Regions(n.restored, b.Stores, n.cfg.SplitKeys, n.initialReplicas())
	default:
		b.Regions = placement.InitialRegionsOnSets(b.Stores, n.cfg.SplitKeys, n.initialReplicas())
	}
	return b
}
