package placement

// The CPU time of a request, by where it is spent, relative to the gateway's part. They are fitted to the busiest
// node's time per write with one region, on three and on nine nodes whose clients connect to all of them.
const (
	gatewayWork  = 1.0
	leaderWork   = 0.3  // of a write or a renewal
	followerWork = 0.13 // of a write
	readWork     = 0.3  // on the one replica that serves it

	// batchLoss is the share by which a write's work grows once the writes no longer share one region's entries and
	// messages. It is fitted to Kubernetes' load on three nodes, which loses most; bare puts lose about half as much.
	batchLoss = 0.4
	// reliefMin is the least relief that is worth a split. Balancing ignores smaller differences between stores too.
	reliefMin = stopBand
)

// plannedSplit is a split of a region into parts of equal load.
type plannedSplit struct {
	load                    Load
	parts, replicas, stores int
	loss                    float64 // the share by which smaller batches raise a write's work
}

// planSplit counts the loss for the region's part of the cluster's load, since other regions have divided the rest already.
func planSplit(r *regionState, parts, stores int, clusterLoad float64, p *Policy) plannedSplit {
	split := plannedSplit{load: r.load, parts: parts, replicas: len(r.voters), stores: stores}
	if load := r.load.total(); load > 0 && !r.coreBound(p) {
		split.loss = batchLoss * load / max(load, clusterLoad)
	}
	return split
}

// coreBound reports whether a region is so busy that it may fill a core, on a leader that has enough other processors
// to pay for smaller batches.
func (r *regionState) coreBound(p *Policy) bool {
	return r.load.Writes >= busyFloors*p.LoadFloor && r.leader != nil && r.leader.saturation.peak()*(1+batchLoss) < 1
}

// relief returns the share of the busiest store's work for the region that the split would take off it, if no request
// crossed a boundary (K6). The gateways' work is spread already, and the rest can spread only as far as there are
// stores: if each has a replica, only the leader's surplus moves, and smaller batches cost more than that.
func (p plannedSplit) relief() float64 {
	l := p.load
	if l.total() <= 0 || p.replicas == 0 || p.stores == 0 {
		return 0
	}
	n, r := float64(p.stores), float64(p.replicas)
	gateways := gatewayWork * l.total() / n
	leader := leaderWork*(l.Writes+l.Leases) + readWork*l.Reads/r
	follower := followerWork*l.Writes + readWork*l.Reads/r
	before := gateways + leader
	after := gateways + max(leader/float64(p.parts), (leader+(r-1)*follower)/n)
	after *= 1 + p.loss*l.Writes/l.total()
	relief := 1 - after/before
	if relief < reliefMin {
		return 0
	}
	return relief
}
