package node

import (
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// founders returns the members that bootstrapped the cluster.
func (n *Node) founders() (stores []pdpb.Store) {
	for _, m := range n.members {
		stores = append(stores, pdpb.Store{ID: raftid.StoreID(m.ID), Name: m.Name, PeerURLs: m.PeerURLs})
	}
	return stores
}

// table returns the newest known member table.
func (n *Node) table() *pdpb.Cluster {
	if n.oracle != nil {
		if d := n.oracle.Directory(); d != nil && d.Cluster != nil {
			return d.Cluster
		}
	}
	c := &pdpb.Cluster{Level: pdpb.LevelStatic, PD: n.initialPD()}
	for _, s := range n.founders() {
		c.Members = append(c.Members, pdpb.Member{Store: s})
	}
	return c
}
