package placement

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"braid/internal/background"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
)

// StatsPoll asks a store for its statistics. The response goes to Memory.ObserveStats.
type StatsPoll struct {
	Store   raftid.StoreID
	Request *statspb.StatsRequest
}

// Load is requests per second.
type Load struct{ Writes, Reads, Leases float64 }

func (l Load) total() float64 { return l.Writes + l.Reads + l.Leases }

// onReplica returns the part that each of a region's voters carries. Leases are renewed by the leader, which can be on
// any of their stores.
func (l Load) onReplica(voters int) float64 {
	return l.Writes + (l.Reads+l.Leases)/float64(max(1, voters))
}

// onLeader returns the part that makes more work for the leader than for the others.
func (l Load) onLeader() float64 { return l.Writes + l.Leases }

// plus returns l + factor*o.
func (l Load) plus(o Load, factor float64) Load {
	return Load{l.Writes + factor*o.Writes, l.Reads + factor*o.Reads, l.Leases + factor*o.Leases}
}

// statistics is what the scheduler knows of the stores and regions, as of its last tick.
type statistics struct {
	policy Policy
	self   raftid.StoreID
	dir    *order.Directory
	now    time.Duration
	tick   int

	storeByID  map[raftid.StoreID]*storeState
	regionByID map[raftid.GroupID]*regionState
	stores     []*storeState  // the members, by id
	regions    []*regionState // in key order
	pd         regionState    // the placement group, which has no load or size
	zones      int
	total      float64 // requests per second, smoothed
	fading     bool    // the load has fallen far below that average
	pressed    bool    // load counts, because a store is under pressure
	grownTick  int     // when a store last began to take replicas, or zero
	unsettled  int     // regions whose load or size is unknown or about to change
}

type storeState struct {
	id raftid.StoreID

	// As reported. generation counts full reports, each of which replaces all earlier ones.
	sequence, generation   uint64
	reportedTick           int
	zoneName               string
	diskUsed, diskCapacity float64
	logicalBytes, quota    float64
	refusesCopies          bool
	heldBack               background.Cause
	deferred               map[uint64]float32

	aliveAt    time.Duration
	avoidUntil int  // a tick, after a learner stalled here
	spares     bool // its learner replicas date from its time as a learner member, and some may still become voters
	pressure   pressure
	clients    clientLoad
	standing   reportedStanding
	// When a copy from, and one to, the store last made progress.
	sentTick, receivedTick int

	// As of this tick.
	zone               int  // from 1; zero for none
	inMinorZone        bool // the smaller of exactly two
	alive, fresh, lost bool
	staying            bool    // a voting member that is not draining
	expansion          float64 // logical bytes per byte of region size
	// The rest counts running operators as done (K2).
	held, share                amounts
	regions, busy              []*regionState // with a voter here; those of them with far more load than most
	diskIncoming, diskOutgoing float64
	receiving, sending         float64 // in copy weights
	splitting, transfersAway   int

	index  int     // in statistics.stores
	shared []int32 // how many regions it shares with the store of each index
}

// usable reports whether the store takes part in balancing.
func (st *storeState) usable() bool { return st.staying && st.alive && st.fresh }

// replicaReport is the last report on a replica that leads or serves requests.
type replicaReport struct {
	store      *storeState
	generation uint64
	leading    bool
	load       Load
}

type regionState struct {
	*pdpb.Descriptor // nil until a directory lists the region
	listedTick       int
	spanTick         int    // when its present span was first seen,
	spanEpoch        uint64 // and at which epoch

	reports                []replicaReport
	bytes, keys, sizeEpoch uint64
	counted                bool // keys is known
	// sum and clusterSum are moving averages, since spanTick, of its load and of the cluster's. Their ratio makes
	// young and old regions comparable while the cluster's load changes.
	sum        Load
	clusterSum float64
	scans      scanAllowance
	scoredLoad Load // its load when a store was last under pressure

	// As of this tick. leader and voters count a running operator as done.
	load    Load
	amounts amounts
	leader  *storeState
	voters  []*storeState
	// regular is set if the planner has nothing to do for the region.
	regular       bool
	requestedTick int // when the member table last had a move or merge of it

	operator, last *Operator // running, and finished
	heldUntil      time.Duration
	transferAfter  int // a tick
}

func (r *regionState) sized() bool { return r.sizeEpoch >= r.spanEpoch }

func (r *regionState) hasLiveQuorum() bool {
	return raftid.IsQuorum(r.voters, func(st *storeState) bool { return st.alive })
}

// measured reports whether a region's leader, size and load are known.
func (s *statistics) measured(r *regionState) bool {
	return r.leader != nil && r.sized() && s.tick-r.spanTick >= blindTicks+warmTicks-1
}

// listed reports whether the directory has a region. One that was merged away is gone.
func (s *statistics) listed(r *regionState) bool { return r.listedTick == s.tick }

// free reports whether an operator can start on a region.
func (r *regionState) free() bool { return r.regular && r.operator == nil && r.leader != nil }

// balanceable reports whether a region may be moved merely to even out the stores.
func (s *statistics) balanceable(r *regionState) bool {
	return r.free() && s.measured(r) && s.now >= r.heldUntil
}

func (s *statistics) region(id raftid.GroupID) *regionState {
	if id == raftid.PDGroup {
		return &s.pd
	}
	r := s.regionByID[id]
	if r == nil {
		r = &regionState{}
		s.regionByID[id] = r
	}
	return r
}

// Rates converts counts by region to rates, for StoreStats.DeferredWrites.
func Rates(counts map[uint64]int64, elapsed time.Duration) map[uint64]float32 {
	rates := make(map[uint64]float32, len(counts))
	for region, n := range counts {
		rates[region] = float32(float64(n) / elapsed.Seconds())
	}
	return rates
}

// ObserveStats takes the response to a StatsPoll.
func (m *Memory) ObserveStats(store raftid.StoreID, stats *statspb.StoreStats) {
	s := m.scheduler
	if s == nil {
		return
	}
	st := s.storeByID[store]
	if st == nil || !stats.Full && stats.Sequence != st.sequence+1 {
		return // the next response is full
	}
	if stats.Full {
		st.generation++
	}
	st.standing.observe(stats, s.now)
	st.sequence, st.reportedTick, st.zoneName = stats.Sequence, s.tick, stats.Zone
	st.pressure.observe(stats, s.policy.BusyShare)
	st.clients.observe(stats.Clients)
	st.refusesCopies, st.deferred = stats.RefusesCopies, stats.DeferredWrites
	st.heldBack = background.Cause(stats.HeldBack)
	st.diskUsed, st.diskCapacity = float64(stats.DiskUsed), float64(stats.DiskCapacity)
	st.logicalBytes, st.quota = float64(stats.LogicalBytes), float64(stats.QuotaBytes)
	for _, x := range stats.Regions {
		r := s.region(raftid.GroupID(x.Region))
		r.reports = slices.DeleteFunc(r.reports, func(o replicaReport) bool { return o.store == st })
		if load := (Load{float64(x.Writes), float64(x.Reads), float64(x.Leases)}); x.Leading || load.total() > 0 {
			r.reports = append(r.reports, replicaReport{st, st.generation, x.Leading, load})
		}
		if x.Bytes != nil && x.Epoch >= r.sizeEpoch {
			r.bytes, r.sizeEpoch = *x.Bytes, x.Epoch
			r.keys, r.counted = x.GetKeys(), x.Keys != nil
		}
	}
}

// trackStores brings the stores up to date, and returns the polls for those that run.
func (s *statistics) trackStores(alive func(raftid.StoreID) bool) (polls []StatsPoll) {
	for _, st := range s.stores {
		st.alive, st.fresh = false, false // unless it is still a member
	}
	known, zones := s.storeByID, map[string]int{"": 0}
	inheritDowntime(s.dir.Cluster, known)
	s.stores, s.storeByID = s.stores[:0], make(map[raftid.StoreID]*storeState, len(known))
	for _, m := range s.dir.Cluster.Members {
		st := known[m.ID]
		if st == nil {
			st = &storeState{id: m.ID, aliveAt: s.now}
		}
		s.stores, s.storeByID[m.ID] = append(s.stores, st), st
		if st.alive = alive(m.ID); st.alive {
			st.aliveAt = s.now
			polls = append(polls, StatsPoll{m.ID, &statspb.StatsRequest{Since: st.sequence}})
		} else {
			st.standing.catchingUp = true // its last report may still count as fresh when it returns
		}
		staying := m.CanVote() && !m.Draining
		if staying && !st.staying && s.tick > 1 {
			s.grownTick = s.tick
		}
		st.staying = staying
		st.fresh = st.alive && st.generation > 0 && s.tick-st.reportedTick <= staleTicks
		st.lost = s.policy.RepairAfter > 0 && s.now-st.aliveAt >= s.policy.RepairAfter
		if _, ok := zones[st.zoneName]; !ok {
			zones[st.zoneName] = len(zones)
		}
		st.zone = zones[st.zoneName]
	}
	s.zones = len(zones) - 1
	return polls
}

// trackRegions brings the regions up to date with the directory and the reports.
func (s *statistics) trackRegions() {
	c := s.dir.Cluster
	for _, m := range c.Moves {
		s.region(m.Group).requestedTick = s.tick
	}
	for _, m := range c.Merges {
		s.region(m.Left).requestedTick, s.region(m.Right).requestedTick = s.tick, s.tick
	}
	s.trackPeers(&s.pd, &c.PD, s.votersWanted(raftid.PDGroup))
	s.pd.leader = s.storeByID[s.self]
	want := s.votersWanted(raftid.FirstRegion)
	firstTick := len(s.regions) == 0 // all regions are new to a new leader, and none is a part of another
	s.regions = s.regions[:0]
	for i := range s.dir.Regions {
		d := &s.dir.Regions[i]
		r := s.region(d.ID)
		if r.Descriptor == nil && i > 0 && !firstTick {
			r.scans = s.regions[i-1].scans // or the new part of a busy region would seem idle
		}
		if r.Descriptor == nil || r.Epoch != d.Epoch && !bytes.Equal(r.Span.End, d.Span.End) {
			r.spanTick, r.spanEpoch = s.tick, d.Epoch
			r.sum, r.clusterSum, r.scoredLoad = Load{}, 0, Load{}
		}
		s.trackPeers(r, d, want)
		r.readReports()
		r.load.Reads = r.scans.load(r.load.Reads, r.keys, s.policy.Interval)
		s.regions = append(s.regions, r)
	}
	s.addDeferred()
	s.smooth()
	if s.tick%retryTicks == 0 && len(s.regionByID) > len(s.regions) {
		// A region that stores report on may be one that the directory does not list yet.
		maps.DeleteFunc(s.regionByID, func(_ raftid.GroupID, r *regionState) bool {
			return r.listedTick != s.tick && (r.Descriptor != nil || !slices.ContainsFunc(r.reports, replicaReport.current))
		})
	}
}

// votersWanted returns how many voters a group should have (N1).
func (s *statistics) votersWanted(group raftid.GroupID) int {
	return membership.VotersWanted(s.dir, group)
}

func (s *statistics) trackPeers(r *regionState, d *pdpb.Descriptor, want int) {
	r.Descriptor, r.listedTick, r.voters, r.regular = d, s.tick, r.voters[:0], r.requestedTick != s.tick
	for _, p := range d.Peers {
		switch st := s.storeByID[p.Store]; {
		case st == nil:
			r.regular = false
		case p.Role == pdpb.Voter || p.Role == pdpb.Incoming:
			r.voters = append(r.voters, st)
			r.regular = r.regular && p.Role == pdpb.Voter && st.staying
		case p.Role == pdpb.Demoting || st.staying && !st.spares: // a learner member's replica may stay as it is for ever
			r.regular = false
		}
	}
	r.regular = r.regular && (want == 0 || len(r.voters) == want)
}

func (x replicaReport) current() bool { return x.generation == x.store.generation }

// readReports sets the leader, and the load of the last interval.
func (r *regionState) readReports() {
	r.load, r.leader = Load{}, nil
	for _, x := range r.reports {
		if x.store.fresh && x.current() {
			if r.load = r.load.plus(x.load, 1); x.leading {
				r.leader = x.store
			}
		}
	}
}

// reportedLeader returns the store that leads now, where the field leader counts a running operator as done.
func (r *regionState) reportedLeader() *storeState {
	reported := *r
	reported.readReports()
	return reported.leader
}

// addDeferred turns the writes that regions have received into their demand. Under overload the backlog gathers at
// whichever region is slowest, which then seems idle, and later busy. Balancing that would never end.
func (s *statistics) addDeferred() {
	for _, st := range s.stores {
		for id, rate := range st.deferred {
			if r := s.regionByID[raftid.GroupID(id)]; st.fresh && r != nil && r.listedTick == s.tick {
				r.load.Writes += float64(rate)
			}
		}
	}
}

// smooth replaces each region's load by its recent share of the cluster's recent load.
func (s *statistics) smooth() {
	const weight, negligible = 1.0 / smoothingTicks, 1e-3
	var total float64
	for _, r := range s.regions {
		r.load.Writes = max(r.load.Writes, 0) // a gateway may report a drained backlog before the leader reports its writes
		total += r.load.total()
	}
	if s.total += weight * (total - s.total); s.total < negligible {
		s.total = 0
	}
	s.fading = total < s.total/4
	for _, r := range s.regions {
		if s.tick-r.spanTick >= blindTicks {
			r.sum = r.sum.plus(r.load.plus(r.sum, -1), weight)
			r.clusterSum += weight * (total - r.clusterSum)
		}
		if r.load = (Load{}); r.sum.total() < negligible {
			r.sum = Load{}
		} else {
			r.load = r.load.plus(r.sum, s.total/r.clusterSum)
		}
	}
}

// tally adds up what each store holds. operators.chargeAll then adds the effects of the running operators.
func (s *statistics) tally() {
	for _, st := range s.stores {
		st.held, st.regions, st.busy = amounts{}, st.regions[:0], st.busy[:0]
		st.diskIncoming, st.diskOutgoing, st.receiving, st.sending, st.splitting, st.transfersAway = 0, 0, 0, 0, 0, 0
	}
	s.unsettled = 0
	busy := 4 * s.total / float64(len(s.regions))
	for _, r := range s.regions {
		r.amounts = s.amountsOf(r)
		for _, st := range r.voters {
			st.held.add(&r.amounts, replicaDimensions, 1)
			if st.regions = append(st.regions, r); r.load.total() > busy {
				st.busy = append(st.busy, r)
			}
		}
		if r.leader != nil {
			r.leader.held.add(&r.amounts, leaderDimensions, 1)
		}
		if r.operator == nil && !s.measured(r) {
			s.unsettled++
		}
	}
	s.estimateExpansion()
}

// estimateExpansion relates region sizes, which are compressed, to quotas, which are not. It uses the cluster's
// average, because an empty store has no ratio of its own.
func (s *statistics) estimateExpansion() {
	var logical, stored float64
	for _, st := range s.stores {
		if !st.fresh {
			continue
		}
		logical += st.logicalBytes
		for _, r := range st.regions {
			stored += float64(r.bytes) // st.held has a surcharge for each region, which would dwarf small ones
		}
	}
	for _, st := range s.stores {
		st.expansion = max(1, logical/max(1, stored))
	}
}

func (s *statistics) paused() bool { return s.dir.Cluster.Paused }

// settled reports whether enough is known about the regions to compare stores (K1).
func (s *statistics) settled() bool { return 8*s.unsettled < len(s.regions) }
