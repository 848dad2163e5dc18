package pd

import (
	"fmt"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// Cluster is the member table; nil at level 1.
func (m *Machine) Cluster() *pdpb.Cluster { return m.cluster }

// tableEvent applies an event that changes the member table.
func (m *Machine) tableEvent(e *order.Event, res *order.EventResult) {
	var c *pdpb.Cluster
	if e.Kind == order.EventRegisterStore {
		c, res.Refusal = membership.Register(m.cluster, e.Store)
	} else {
		c, res.Refusal = membership.Apply(m.Directory(), e.Command)
	}
	if res.Refusal != 0 {
		res.Outcome = order.Refused
	}
	if e.Kind == order.EventCluster {
		res.Cluster = c
	}
	if c == m.cluster {
		return
	}
	if m.mode == pdpb.SingleGroup && c.MultiGroup() {
		m.convert(c)
	}
	m.cluster = c
	clear(m.stores)
	for i := range c.Members {
		m.stores[c.Members[i].ID] = c.Members[i].Store
	}
	m.changed()
}

// setPeers records the new configuration of a region or of the placement group (G1).
func (m *Machine) setPeers(d pdpb.Descriptor) {
	if m.cluster == nil {
		panic(fmt.Sprintf("pd: configuration change at level 1 (V1): %v", &d))
	}
	m.cluster = membership.PeersChanged(m.cluster, &d)
	if d.ID == raftid.PDGroup {
		m.changed()
		return
	}
	m.regions[d.ID] = d
	m.byStart.ReplaceOrInsert(d)
	m.changed(d)
}
