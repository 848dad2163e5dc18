package node

import (
	"braid/pd"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/raftid"
)

// bootstrap describes the new cluster; it is nil on a node that joined later. Every founder computes
// one, pd's first leader proposes its own, and the one in pd's log counts.
func (n *Node) bootstrap() *pd.Bootstrap {
	b := &pd.Bootstrap{ClusterID: n.cluster, Mode: n.initialMode(), Stores: n.founders()}
	if len(b.Stores) == 0 {
		return nil
	}
	splitKeys := n.cfg.SplitKeys
	if n.restored != nil {
		b.Restored, b.Settings = n.restored.Restored, n.restored.Settings
		if len(n.restored.SplitKeys) > 0 || n.restoredShare() {
			splitKeys = n.restored.SplitKeys
		}
	}
	if n.initialMode() == pdpb.SingleGroup {
		b.Regions = []pdpb.Descriptor{n.initialPD()}
	} else {
		b.Regions = placement.InitialRegions(b.Stores, splitKeys, n.initialReplicas())
	}
	return b
}

// initialPD is pdGroup at bootstrap; it is zero on a node that joined later.
func (n *Node) initialPD() pdpb.Descriptor {
	switch founders := n.founders(); {
	case len(founders) == 0:
		return pdpb.Descriptor{}
	case n.initialMode() == pdpb.SingleGroup:
		return placement.InitialRegions(founders, nil, placement.SingleGroupFoundersMax)[0]
	default:
		return placement.InitialPD(founders)
	}
}

// pdGroup returns the newest known configuration of pd, or of the one region in single-group mode.
func (n *Node) pdGroup() pdpb.Descriptor {
	group := n.table().PD
	if n.oracle != nil {
		if d := n.oracle.Directory(); d != nil && d.Cluster != nil && d.Cluster.PD.Epoch > group.Epoch {
			return d.Cluster.PD
		}
	}
	return group
}

func (n *Node) pdVoters() []raftid.StoreID {
	group := n.pdGroup()
	return group.Voters()
}
