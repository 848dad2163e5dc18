package placement

import (
	"math"
	"slices"
	"time"

	"braid/pd/pdpb/statspb"
	"braid/raftstore/raftid"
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
	known  bool    // releases through 0.6 do not report it
	latest float64 // requests per second
	rate   float64 // the same, smoothed
	// surplus is the work for clients beyond clientBand, as a multiple of the work for all regions. It changes rarely,
	// so that the shares, and with them the score, stand still while balancing lowers it (K7).
	surplus float64
	room    float64 // the part of a normal share that the surplus leaves, as of this tick
}

func (c *clientLoad) observe(demand *statspb.ClientDemand) {
	c.known = demand != nil
	c.latest = float64(demand.GetRequests()) + float64(demand.GetWatchResponses())/responsesPerRequest
}

// clientSkew is the state of the stores' surpluses.
type clientSkew struct {
	on         bool          // some store has less than a normal share
	replicas   bool          // there are more stores than replicas, so that replicas can make room too
	ticks      int           // for which the surpluses have been out of date
	regionWork float64       // as of this tick
	loadedAt   time.Duration // when a store last had clients that could matter
}

// clientReview weighs the stores' clients against the regions, in one tick.
type clientReview struct{ *scheduler }

// assess sets the room of the stores, and renews their surpluses once those have been out of date for a while.
func (s clientReview) assess(stores []*storeState) {
	if len(stores) == 0 {
		s.skew = clientSkew{}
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
	skew := &s.skew
	skew.regionWork = s.regionWork()
	idle := slices.Max(latest) < s.clientFloor()
	if !idle {
		skew.loadedAt = s.now
	}
	paused := idle && s.now-skew.loadedAt < s.policy.Rest // that moves nothing back
	rooms, measured := s.rooms(stores, inForce), s.surpluses(stores, smoothed)
	switch {
	case paused || !outdates(s.rooms(stores, measured), rooms):
		skew.ticks = 0
	case outdates(s.rooms(stores, s.surpluses(stores, latest)), rooms):
		skew.ticks++
	default: // the average remembers a burst that has ended, or the clients stall for a moment
		skew.ticks = max(skew.ticks-1, 0)
	}
	if skew.ticks >= smoothingTicks {
		inForce, rooms = measured, s.rooms(stores, measured)
		skew.ticks = 0
	}
	for i, st := range stores {
		st.clients.surplus, st.clients.room = inForce[i], rooms[i]
	}
	skew.on = slices.Min(rooms) < 1
	skew.replicas = s.canMove() && len(stores) > s.votersWanted(raftid.FirstRegion)
}

// outdates reports whether rooms differ enough from the old ones, or have become equal.
func outdates(rooms, old []float64) bool {
	near := func(a, b float64) bool { return math.Abs(a-b) <= roomBand }
	return !slices.EqualFunc(rooms, old, near) || slices.Min(rooms) == 1 && slices.Min(old) < 1
}

// clientFloor is the part of a surplus that does not count, in requests per second. It is the least imbalance of other load too.
func (s clientReview) clientFloor() float64 { return startBand * s.policy.LoadFloor }

// surpluses returns each store's surplus at some client rates. There is none unless all stores report their clients.
func (s clientReview) surpluses(stores []*storeState, rates []float64) []float64 {
	surpluses := make([]float64, len(stores))
	var sum, sharing float64
	for i, st := range stores {
		if !st.clients.known {
			return surpluses
		}
		if s.mayLead(st) {
			sum += rates[i]
			sharing++
		}
	}
	// A light load is weighed as one that is worth balancing, so that a few requests do not take a store's whole share.
	regionWork := max(s.skew.regionWork, s.policy.LoadFloor*(leaderWork+2*followerWork))
	for i, rate := range rates {
		above := rate - (1+clientBand)*sum/sharing - s.clientFloor()
		if above > 0 {
			surpluses[i] = gatewayWork * above / regionWork
		}
	}
	return surpluses
}

// regionWork returns the work of all replicas.
func (s clientReview) regionWork() (work float64) {
	for _, r := range s.regions {
		followers := float64(max(len(r.voters)-1, 0))
		work += leaderWork*(r.load.Writes+r.load.Leases) + followerWork*followers*r.load.Writes + readWork*r.load.Reads
	}
	return work
}

// rooms shares the regions' work out so that the stores do equally much, or only serve their clients. The results are
// relative to the largest share.
func (s clientReview) rooms(stores []*storeState, surpluses []float64) []float64 {
	var sorted []float64
	for i, st := range stores {
		if s.mayLead(st) {
			sorted = append(sorted, surpluses[i])
		}
	}
	slices.Sort(sorted)
	level, total := math.Inf(1), 1.0
	for i, surplus := range sorted {
		total += surplus
		level = min(level, total/float64(i+1))
	}
	rooms := make([]float64, len(stores))
	for i, surplus := range surpluses {
		rooms[i] = min(1, max(0, level-surplus)/(level-sorted[0]))
	}
	return rooms
}

// limitedByClients reports whether a store's clients alone keep it busier than the others. Evening a load out further
// by splits would then gain nothing, and make that store's batches smaller.
func limitedByClients(stores []*storeState, d dimension) bool {
	full := func(st *storeState) bool { return st.usable() && st.clients.room == 0 }
	return (d == replicaLoad || d == leaderLoad) && slices.ContainsFunc(stores, full)
}
