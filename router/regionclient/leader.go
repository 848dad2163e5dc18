package regionclient

import (
	"errors"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/region/regionpb"
)

// Leader returns the store to send a region's writes to, or 0, and whether the local replica leads.
// Without a local replica the result is a guess.
func (c *Client) Leader(d *pdpb.Descriptor) (leader raftid.StoreID, local bool) {
	if leader, local, ok := c.cfg.Local.Leader(d.ID); ok {
		return leader, local
	}
	if l, ok := c.hints.Load(d.ID); ok && c.cfg.Network.Alive(l.(raftid.StoreID)) {
		return l.(raftid.StoreID), false
	}
	for _, p := range d.Peers {
		if c.cfg.Network.Alive(p.Store) {
			return p.Store, false
		}
	}
	return 0, false
}

// Learn records the leader that a store named when it refused a request, or 0 if it named none.
func (c *Client) Learn(id pdpb.RegionID, leader raftid.StoreID) {
	if leader == 0 {
		c.hints.Delete(id)
	} else {
		c.hints.Store(id, leader)
	}
}

// observe learns from the error of a request to a presumed leader.
func (c *Client) observe(d *pdpb.Descriptor, err error) {
	if re, ok := errors.AsType[*regionpb.Error](err); ok && re.Code == regionpb.NotLeader {
		c.Learn(d.ID, re.Leader)
	}
}
