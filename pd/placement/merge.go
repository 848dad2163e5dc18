package placement

import "braid/pd/pdpb"

// mergeRegions merges neighbours that have been small and cold for Policy.Rest. Together they stay under a quarter
// of what would split them again (K2). Only boundaries that the scheduler chose are removed.
func (s *scheduler) mergeRegions() {
	var left *regionState
	for _, r := range s.regions {
		if r.load.total() > s.policy.coldLoad() {
			r.changedAt = s.now
		}
		switch {
		case float64(r.bytes) >= s.policy.mergeBytes() || s.now-r.changedAt < s.policy.Rest || !s.balanceable(r) || !r.healthy(),
			!r.counted:
			left = nil
		case left == nil || !r.AutoSplit || float64(left.bytes+r.bytes) >= s.policy.mergeBytes() || s.count[MergeRegions] >= mergesMax,
			float64(left.keys+r.keys) >= s.policy.mergeKeys(), mergeCopies(left, r) >= s.policy.mergeCopyBytes():
			left = r
		default:
			s.start(left, Operator{Kind: MergeRegions, Right: r.ID, Reason: "small and cold"})
			s.round.Commands = append(s.round.Commands, pdpb.Command{Kind: pdpb.StartMerge, Merge: pdpb.Merge{Left: left.ID, Right: r.ID}})
			left.changedAt, r.changedAt = s.now, s.now // a merge that fails is not repeated at once
			left = nil
		}
	}
}

// mergeCopies returns the bytes that it takes to bring the right region to the left one's stores.
func mergeCopies(left, right *regionState) float64 {
	return float64(right.bytes) * float64(len(without(right.Voters(), left.Voters())))
}

// inheritRest lets the result of a merge merge again at once, since both its parts have rested. Otherwise each halving
// of an emptied range would take Policy.Rest.
func (s *scheduler) inheritRest(left *regionState) {
	if d, ok := s.dir.Find(left.Span.Start); ok {
		s.region(d.ID).changedAt = s.now - s.policy.Rest
	}
}

func (p *Policy) mergeBytes() float64 { return p.regionBytes() / 4 }

// mergeCopyBytes is what one region fewer is worth in copies. A restore of compressible data makes many regions that
// are small enough to merge, and copying them all would repeat much of the work of growth.
func (p *Policy) mergeCopyBytes() float64 { return p.mergeBytes() / 4 }

func (p *Policy) mergeKeys() float64 { return p.regionKeys() / 4 }
