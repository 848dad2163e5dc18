package placement

import (
	"maps"
	"time"

	"braid/pd/pdpb"
)

// mergeRule merges neighbours that have been small and cold for Policy.Rest. Together they stay under a quarter of what
// would split them again (K2). It removes only boundaries that the scheduler chose.
type mergeRule struct {
	shared
	changedAt map[*regionState]time.Duration // when each region was last split, moved or warm
}

// track restarts the rest of regions that have changed.
func (rule *mergeRule) track() {
	for _, r := range rule.regions {
		if r.spanTick == rule.tick {
			rule.changedAt[r] = rule.now
		}
	}
	for _, o := range rule.ops.round.Finished {
		switch {
		case o.Result != ResultDone:
		case o.Kind == MoveReplica:
			rule.changedAt[o.region] = rule.now
		case o.Kind == MergeRegions:
			rule.inheritRest(o.region)
		}
	}
	maps.DeleteFunc(rule.changedAt, func(r *regionState, _ time.Duration) bool { return !rule.listed(r) })
}

func (rule *mergeRule) run() {
	var left *regionState
	for _, r := range rule.regions {
		if r.load.total() > rule.policy.coldLoad() {
			rule.changedAt[r] = rule.now
		}
		switch {
		case float64(r.bytes) >= rule.policy.mergeBytes() || rule.now-rule.changedAt[r] < rule.policy.Rest || !rule.balanceable(r) || !r.healthy(),
			!r.counted:
			left = nil
		case left == nil || !r.AutoSplit || float64(left.bytes+r.bytes) >= rule.policy.mergeBytes() || rule.ops.count[MergeRegions] >= mergesMax,
			float64(left.keys+r.keys) >= rule.policy.mergeKeys(), mergeCopies(left, r) >= rule.policy.mergeCopyBytes():
			left = r
		default:
			rule.ops.start(left, Operator{Kind: MergeRegions, Right: r.ID, Reason: "small and cold"})
			rule.ops.round.Commands = append(rule.ops.round.Commands, pdpb.Command{Kind: pdpb.StartMerge, Merge: pdpb.Merge{Left: left.ID, Right: r.ID}})
			rule.changedAt[left], rule.changedAt[r] = rule.now, rule.now // a merge that fails is not repeated at once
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
func (rule *mergeRule) inheritRest(left *regionState) {
	if d, ok := rule.dir.Find(left.Span.Start); ok {
		rule.changedAt[rule.region(d.ID)] = rule.now - rule.policy.Rest
	}
}

func (p *Policy) mergeBytes() float64 { return p.regionBytes() / 4 }

// mergeCopyBytes is what one region fewer is worth in copies. A restore of compressible data makes many regions that
// are small enough to merge, and copying them all would repeat much of the work of growth.
func (p *Policy) mergeCopyBytes() float64 { return p.mergeBytes() / 4 }

func (p *Policy) mergeKeys() float64 { return p.regionKeys() / 4 }
