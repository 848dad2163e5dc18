package placement

// refine halves one region of the fullest store when a dimension stays uneven and no whole region can move. The rule
// that balances the dimension calls it, and says with halfHelps whether it could give half of a region away.
func (rule *splitRule) refine(d dimension, halfHelps func(d dimension, r *regionState, from *storeState) bool) {
	stores := rule.score.ranked(d)
	if rule.score.balance[d].ticks < refineTicks || rule.unsettled > 0 || len(rule.ops.running) > 0 || len(stores) < 2 {
		return
	}
	if rule.tick-rule.ops.busyTick < refineTicks {
		return // regions that rest may yet move
	}
	if limitedByClients(stores) || rule.balancingWaitsFor() != "" {
		return
	}
	if d == leaderCount && stores[0].pressure.saturatedRecently() {
		return // it lacks CPU, not regions
	}
	if d == leaderCount && rule.score.partners.preferred {
		return // both halves would stay in the set that has too many regions
	}
	from, loadMin := stores[len(stores)-1], max(rule.storeLoad()/3, 2*rule.policy.noiseLoad())
	cause, key := bySize, replicaBytes
	if d.isLoad() {
		cause, key = byLoad, d
	}
	var best *regionState
	for _, r := range from.regions {
		if !rule.balanceable(r) || !rule.canSplit(r, cause) || best != nil && r.amounts[key] <= best.amounts[key] {
			continue
		}
		// The halves of a third of the limit are too large to be merged again.
		large := rule.policy.SplitBytes > 0 && r.bytes > rule.policy.SplitBytes/3 && len(rule.regions) < fewRegions*len(stores)
		// Leaders are counted only once load has spread them, so such a split is one by load in effect (K6).
		large = large && (d != leaderCount || mayGain(r, len(rule.usableStores()), &rule.policy))
		busy := r.load.total() >= loadMin && rule.score.deviation(from, d) > refineBand+rule.score.margin()
		if (cause == bySize && large || cause == byLoad && busy) && halfHelps(d, r, from) {
			best = r
		}
	}
	switch {
	case best == nil:
	case cause == byLoad:
		rule.splitByLoad(best, 2)
	default:
		rule.splitBySize(best, d.String())
	}
}
