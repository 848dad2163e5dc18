package pd

import (
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// isMergeStep reports whether an event changes the order as well as the member table.
func isMergeStep(e *order.Event) bool {
	return e.Kind == order.EventCluster && (e.Command.Kind == pdpb.OpenMerge || e.Command.Kind == pdpb.CommitMerge)
}

// mergeStep opens or commits a merge's attempt. The command must name the merge exactly as the table has it.
func (m *Machine) mergeStep(cmd *pdpb.Command, res *order.CutResult) pdpb.Refusal {
	if m.cluster == nil {
		return pdpb.RefusedLevel
	}
	x, ok := m.cluster.MergeOf(cmd.Merge.Left)
	if !ok || x != cmd.Merge || (x.Attempt == 0) != (cmd.Kind == pdpb.OpenMerge) {
		return pdpb.RefusedStale
	}
	left, right := m.regions[x.Left], m.regions[x.Right]
	if !left.Colocated(&right) {
		return pdpb.RefusedStale
	}
	if cmd.Kind == pdpb.OpenMerge {
		x.Attempt = pdpb.AttemptID(m.nextID)
		m.nextID++
		m.core.OpenMerge(x)
		m.cluster = membership.MergeOpened(m.cluster, cmd.Merge, x.Attempt)
		m.changed()
		return 0
	}
	into, ok := m.core.CommitMerge(x.Attempt, &left, &right)
	if !ok {
		return pdpb.RefusedStale
	}
	delete(m.regions, left.ID)
	delete(m.regions, right.ID)
	m.byStart.Delete(right)
	m.addRegion(into)
	m.cluster = membership.MergeEnded(m.cluster, left.ID)
	m.changed(into)
	res.Merges = append(res.Merges, order.Merge{Left: left.ID, Right: right.ID, Into: into})
	return 0
}

// interruptMerges updates the merges whose attempt a cut aborted, or whose regions it split or reconfigured.
func (m *Machine) interruptMerges(res *order.CutResult) {
	c := m.cluster
	if c == nil || len(c.Merges) == 0 {
		return
	}
	for _, d := range res.Decided {
		c = membership.MergeAborted(c, d.Attempt)
	}
	for i := range res.PeerChanges {
		x, _ := c.MergeOf(res.PeerChanges[i].ID)
		c = membership.MergeAborted(c, x.Attempt)
	}
	for i := range res.Splits {
		c = membership.MergeEnded(c, res.Splits[i].Region)
	}
	if c != m.cluster {
		m.cluster = c
		m.changed()
	}
}
