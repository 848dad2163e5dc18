package placement

// The CPU time of a request, by where it is spent, relative to the gateway's part. They are fitted to the busiest
// node's time per write with one region, on three and on nine nodes whose clients connect to all of them.
const (
	gatewayWork  = 1.0
	leaderWork   = 0.3  // of a write or a renewal
	followerWork = 0.13 // of a write
	readWork     = 0.3  // on the one replica that serves it

	// realizedGain is the share of the ideal gain that remains, since more regions mean smaller batches.
	realizedGain = 0.5
)

// mayGain reports whether a split by load can raise a region's throughput at all (K6). If every store has a replica, a
// split adds no processor to the writes, and their smaller batches cost more than the leader's surplus that it spreads.
func mayGain(r *regionState, stores int, p *Policy) bool {
	renewed := r.load.Leases > max(r.load.Writes, p.noiseLoad()) && !p.Colocate // only the leader works for renewals
	if stores > len(r.voters) || renewed || p.CoreWrites == 0 {
		return true
	}
	return r.leader != nil && r.leader.pressure.limitedByWorkerOf(r.ID)
}

// splitRelief returns the share of the busiest store's work for a region that a split into equal parts would take off
// it, if no request became more costly (K6). The gateways' work is spread already, and the rest can spread only as far
// as there are stores: if each has a replica, only the leader's surplus moves.
func splitRelief(l Load, parts, replicas, stores int) float64 {
	if l.total() <= 0 || replicas == 0 || stores == 0 {
		return 0
	}
	n, r := float64(stores), float64(replicas)
	gateways := gatewayWork * l.total() / n
	leader := leaderWork*(l.Writes+l.Leases) + readWork*l.Reads/r
	follower := followerWork*l.Writes + readWork*l.Reads/r
	before := gateways + leader
	after := gateways + max(leader/float64(parts), (leader+(r-1)*follower)/n)
	gain := realizedGain * max(0, before/after-1)
	return gain / (1 + gain)
}
