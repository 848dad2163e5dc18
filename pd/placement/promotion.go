package placement

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// shortage is a group that lacks voters, and its goal.
type shortage struct {
	group   *pdpb.Descriptor
	goal    goal
	missing int
}

// noteShortage is needed only while places may be kept for replacements.
func (p *planner) noteShortage(g *pdpb.Descriptor, o *goal) {
	if len(p.replacements) == 0 {
		return
	}
	if missing := membership.MissingVoters(p.dir, g); missing > 0 {
		p.shortages = append(p.shortages, shortage{g, *o, missing})
	}
}

// hasItsShare reports whether a running member that is being promoted waits only for places that are kept for other
// members (N13). It then serves. The table cannot finish the promotion yet, because its replicas do not know for whom
// the planner keeps a place.
func (p *planner) hasItsShare(m *pdpb.Member) bool {
	if len(p.replacements) == 0 || !m.CanVote() || !p.alive[m.ID] {
		return false
	}
	for _, s := range p.shortages {
		if s.group.HasRole(m.ID, pdpb.Voter) {
			continue
		}
		planned := slices.Concat(s.goal.voters, s.goal.awaited)
		if slices.Contains(planned, m.ID) {
			return false
		}
		kept := slices.DeleteFunc(planned, func(store raftid.StoreID) bool { return !p.replacements[store] || s.group.HasRole(store, pdpb.Voter) })
		if len(kept) < s.missing {
			return false
		}
	}
	return true
}
