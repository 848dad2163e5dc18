package placement

import (
	"slices"

	"braid/pd/pdpb"
)

// stuckMoveRule cancels requested moves whose target stays down, because a region with a requested move is neither
// repaired nor split. A move whose target already votes finishes without it.
type stuckMoveRule struct{ shared }

func (rule *stuckMoveRule) run() {
	for _, m := range rule.dir.Cluster.Moves {
		to := rule.storeByID[m.To]
		if to == nil || slices.Contains(rule.region(m.Group).voters, to) {
			continue
		}
		if to.lost || rule.now-to.aliveAt >= stallTicks*rule.policy.Interval {
			rule.ops.round.Commands = append(rule.ops.round.Commands, pdpb.Command{Kind: pdpb.CancelMove, Move: m})
		}
	}
}
