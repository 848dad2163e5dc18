package sim

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// RegionsThrough completes host.Oracle.
func (o oracle) RegionsThrough(cut pdpb.Cut) ([]pdpb.Descriptor, bool) {
	d, ok := o.s.client.DirectoryThrough(cut)
	if !ok {
		return nil, false
	}
	return d.Regions, true
}

// resolveOrphans gets the read point that a host with logs without state waits for.
func (s *store) resolveOrphans() {
	if m := s.member(); m != nil && s.host.NeedsReadPoint(s.oracle) {
		if cut, ok := m.DirectoryCut(); ok {
			s.host.ObserveReadPoint(pdpb.ReadPoint{Cut: cut})
		}
	}
	if !s.awaitsPoint && s.host.NeedsReadPoint(s.oracle) {
		s.awaitsPoint = true
		s.oracle.ReadPointFunc(func(p pdpb.ReadPoint, err error) {
			if s.awaitsPoint = false; err == nil {
				s.host.ObserveReadPoint(p)
			}
		})
	}
	s.host.ResolveOrphans(s.oracle)
}

// dropReplica removes the state of a stopped store's replica and keeps its log, as the repair of a diverged replica
// does (Q3). Like that, it needs a stable configuration whose other voters have copies (Q2).
func (s *store) dropReplica() {
	w := s.w
	d := pick(w, w.regions)
	data, ok := s.engine.Position(uint64(d.ID))
	if !ok || d.Joint() || len(d.Voters()) < 3 || !d.HasRole(s.id, pdpb.Voter) ||
		slices.ContainsFunc(d.Voters(), func(id raftid.StoreID) bool { return !w.store(id).hasDurableState(d.ID) }) {
		return
	}
	pos, err := regionpb.DecodePosition(data)
	s.must(err)
	_, err = loadCounts(s).drop(pos.Descriptor.Span, uint64(d.ID))
	s.must(err)
	w.stats.Dropped++
	w.event("s%d drops the state of g%d", s.i, d.ID)
}
