package placement

import "braid/pd/pdpb"

// bootstrapTerm is the highest term of a region that has never held an election.
const bootstrapTerm = 1

// LeaderlessTerms holds the term of each region that had no leader at one periodic check. It is nil before the first.
type LeaderlessTerms map[pdpb.RegionID]uint64

// MayCampaign reports whether to campaign for a region that has no leader at the next check. A term that is new
// since then may belong to a running election or leadership transfer, which a campaign would abort.
func (t LeaderlessTerms) MayCampaign(id pdpb.RegionID, term uint64) bool {
	return t == nil || term <= max(t[id], bootstrapTerm)
}
