package placement

import (
	"math"
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb/statspb"
)

const (
	// responsesPerRequest watch responses count as one request. That is an estimate: they need no call, admission or
	// routing. Events are not counted, because those of a burst share a response and cost little.
	responsesPerRequest = 4
	// clientBand is how far a store's clients may be above the mean before they count. The gateways' work is up to
	// three times the regions', so a smaller difference would already shift the shares by more than startBand.
	clientBand = 0.2
	// roomBand is the change of a store's room that is worth new shares.
	roomBand = 0.25
)

// clientLoad is what a store's own clients ask of it. Unlike CPU time, that does not depend on what it holds or leads.
type clientLoad struct {
	latest float64 // requests per second
	rate   float64 // the same, smoothed
	// surplus is the work for clients beyond clientBand, as a multiple of the work for all regions. It changes rarely,
	// so that the shares, and with them the score, stand still while balancing lowers it (K7).
	surplus float64
	room    float64 // the part of a normal share that the surplus leaves, as of this tick
}

func (c *clientLoad) observe(demand *statspb.ClientDemand) {
	c.latest = float64(demand.GetRequests()) + float64(demand.GetWatchResponses())/responsesPerRequest
}

// clientSkew is the state of the stores' surpluses.
type clientSkew struct {
	on       bool // some store has less than a normal share
	replicas bool // there are more stores than replicas, so that replicas can make room too
	ticks    int  // for which the surpluses have been out of date
}

// assess sets the room of the stores, and renews their surpluses once those have been out of date under pressure for a while.
func (skew *clientSkew) assess(s *statistics, stores []*storeState) {
	if len(stores) == 0 {
		*skew = clientSkew{}
		return
	}
	var inForce, smoothed, latest []float64
	for _, st := range stores {
		c := &st.clients
		c.rate += (c.latest - c.rate) / smoothingTicks
		inForce = append(inForce, c.surplus)
		smoothed = append(smoothed, c.rate)
		latest = append(latest, c.latest)
	}
	work := regionWork(s.regions)
	rooms, measured := roomsFor(inForce), surpluses(stores, smoothed, work)
	switch {
	case !s.pressed || !outdates(roomsFor(measured), rooms):
		skew.ticks = 0
	case outdates(roomsFor(surpluses(stores, latest, work)), rooms):
		skew.ticks++
	default: // the average remembers a burst that has ended, or the clients stall for a moment
		skew.ticks = max(skew.ticks-1, 0)
	}
	if skew.ticks >= smoothingTicks {
		inForce, rooms = measured, roomsFor(measured)
		skew.ticks = 0
	}
	for i, st := range stores {
		st.clients.surplus, st.clients.room = inForce[i], rooms[i]
	}
	skew.on = slices.Min(rooms) < 1
	skew.replicas = len(stores) > s.votersWanted(raftid.FirstRegion)
}

// outdates reports whether rooms differ enough from the old ones, or have become equal.
func outdates(rooms, old []float64) bool {
	near := func(a, b float64) bool { return math.Abs(a-b) <= roomBand }
	return !slices.EqualFunc(rooms, old, near) || slices.Min(rooms) == 1 && slices.Min(old) < 1
}

// surpluses returns each store's surplus at some client rates, given the work for all regions.
func surpluses(stores []*storeState, rates []float64, regionWork float64) []float64 {
	surpluses := make([]float64, len(stores))
	var mean float64
	for _, rate := range rates {
		mean += rate / float64(len(stores))
	}
	for i, st := range stores {
		// Clients cost CPU. A surplus outlasts the pressure on it, since the lower share is what has ended that.
		counts := st.clients.surplus > 0 || st.pressure.limitedBy(cpuResource)
		above := rates[i] - (1+clientBand)*mean
		if counts && above > 0 && regionWork > 0 {
			surpluses[i] = gatewayWork * above / regionWork
		}
	}
	return surpluses
}

// regionWork returns the work of all replicas.
func regionWork(regions []*regionState) (work float64) {
	for _, r := range regions {
		followers := float64(max(len(r.voters)-1, 0))
		work += leaderWork*(r.load.Writes+r.load.Leases) + followerWork*followers*r.load.Writes + readWork*r.load.Reads
	}
	return work
}

// roomsFor shares the regions' work out so that the stores do equally much, or only serve their clients. The results are
// relative to the largest share.
func roomsFor(surpluses []float64) []float64 {
	sorted := slices.Sorted(slices.Values(surpluses))
	level, total := math.Inf(1), 1.0
	for i, surplus := range sorted {
		total += surplus
		level = min(level, total/float64(i+1))
	}
	rooms := make([]float64, len(surpluses))
	for i, surplus := range surpluses {
		rooms[i] = min(1, max(0, level-surplus)/(level-sorted[0]))
	}
	return rooms
}

// limitedByClients reports whether a store's clients alone keep it busier than the others. Evening the stores out
// further by splits would then gain nothing, and make that store's batches smaller.
func limitedByClients(stores []*storeState) bool {
	return slices.ContainsFunc(stores, func(st *storeState) bool { return st.clients.room == 0 })
}
