package pd

import (
	"slices"

	"braid/mvcc"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// isRecoveryStep reports whether an event is a command of online recovery that needs the order.
func isRecoveryStep(e *order.Event) bool {
	return e.Kind == order.EventCluster && (e.Command.Kind == pdpb.ReadPositions || e.Command.Kind == pdpb.RecoverRegions)
}

func (m *Machine) recoveryStep(cmd *pdpb.Command, res *order.CutResult, out *order.EventResult) {
	switch {
	case !m.cluster.MultiGroup() || m.cluster.Level < pdpb.LevelRecovery:
		out.Refusal = pdpb.RefusedLevel
	case cmd.Kind == pdpb.ReadPositions:
		out.Positions = m.core.Positions(cmd.Recovery.Regions)
	default:
		out.Refusal = m.recoverRegions(&cmd.Recovery, res)
		out.Mark = m.core.Mark()
	}
	if out.Cluster = m.cluster; out.Refusal != 0 {
		out.Outcome = order.Refused
	}
}

// recoverRegions replaces all regions of a recovery, or none (U4).
func (m *Machine) recoverRegions(r *pdpb.Recovery, res *order.CutResult) pdpb.Refusal {
	table, refusal := membership.Recover(m.cluster, r)
	if refusal != 0 {
		return refusal
	}
	terms := make([]uint64, len(r.Regions))
	for i, x := range r.Regions {
		pos, ok := m.core.Position(x.Region)
		d := m.regions[x.Region]
		if !ok || d.Epoch != x.Epoch || pos.Newest != x.Newest {
			return pdpb.RefusedStale
		}
		if i > 0 && !startLess(m.regions[r.Regions[i-1].Region], d) {
			return pdpb.RefusedInvalid
		}
		terms[i] = pos.UptoTerm
	}
	m.core.EndRegions(r.Regions, res)
	var floor mvcc.Revision
	if slices.ContainsFunc(r.Regions, func(x pdpb.RegionRecovery) bool { return x.Source != pdpb.SourceComplete }) {
		floor = m.core.DiscardHistory(res)
		table = membership.LossRecorded(table, floor)
	}
	regions := make([]pdpb.Descriptor, len(r.Regions))
	for i, x := range r.Regions {
		old, how := m.regions[x.Region], pdpb.Recovered{Source: x.Source}
		if x.Source != pdpb.SourceComplete {
			how.Floor = floor
		}
		regions[i] = old.Recover(pdpb.RegionID(m.nextID), x.Store, terms[i], how)
		m.nextID++
		delete(m.regions, old.ID)
		m.addRegion(regions[i])
		res.Replaced = append(res.Replaced, order.Replacement{Old: old.ID, Into: regions[i]})
	}
	if table != m.cluster || len(regions) > 0 {
		m.cluster = table
		m.changed(regions...)
	}
	return 0
}
