package placement

import (
	"math"
	"slices"
	"strings"

	"braid/internal/raftid"
	"braid/pd/pdpb/statspb"
)

// Split asks a store with a replica to split a region. The response goes to Memory.ObserveSplit.
type Split struct {
	Store   raftid.StoreID
	Request *statspb.SplitRequest
}

const (
	// loadPartsMax bounds the parts of one split by load.
	loadPartsMax = 16
	// fewRegions is the number of regions per store from which they can always be shared out within startBand.
	fewRegions = 10
	// overgrown is the multiple of its limits at which a region is split during a move. The new part must be copied
	// again, so the move gets half of the way to twice the limit, and the split the other half.
	overgrown = 1.5
)

type splitCause int

const (
	bySize splitCause = iota
	byLoad
	numSplitCauses
)

// failedSplit says why a region had no key to split at.
type failedSplit struct {
	reason string
	key    []byte
	tick   int
	// extraWork is what the split would have added to the region's work, and gain what it could have added to its
	// throughput otherwise. Both are shares, and zero unless the store weighed them.
	extraWork, gain float64
	// noGain is set if the keys could be divided, but the stores are too few to gain from it. That is no hot spot.
	noGain bool
	// stores is the number of usable stores for which the gain was too small, or zero if the reason is another.
	stores int
}

// mayRetry reports whether the split may be tried again. A further store raises the gain, so it ends the wait.
func (f *failedSplit) mayRetry(tick, usableStores int) bool {
	if tick-f.tick >= retryTicks {
		return true
	}
	return f.stores > 0 && usableStores > f.stores
}

var splitFailures = map[statspb.SplitResponse_Outcome]string{
	statspb.SplitResponse_HOT_KEY:      "a single hot key",
	statspb.SplitResponse_APPEND_POINT: "a sequential append point",
	statspb.SplitResponse_SPANNING:     "requests that span its keys",
	statspb.SplitResponse_NO_GAIN:      "too few stores: all of them hold it, so a split would add work but no CPU; if they are busy, add nodes beyond the number of replicas",
	statspb.SplitResponse_NO_KEY:       "too few keys or requests",
}

// resultDeclined begins the Result of a split that a store found pointless.
const resultDeclined = "not split because of "

// Declined reports whether the operator is a split that a store found pointless, which is no failure.
func (o *Operator) Declined() bool { return strings.HasPrefix(o.Result, resultDeclined) }

// ObserveSplit takes the response to a Split. Success shows in the directory.
func (m *Memory) ObserveSplit(req *statspb.SplitRequest, resp *statspb.SplitResponse) {
	if m.scheduler == nil {
		return
	}
	r := m.scheduler.region(raftid.GroupID(req.Region))
	o := r.operator
	if o == nil || o.Kind != SplitRegion || o.loadParts != int(req.LoadParts) {
		return
	}
	o.responded = o.responded || resp.Outcome == statspb.SplitResponse_SPLIT
	if reason, failed := splitFailures[resp.Outcome]; failed && r.Epoch == req.Epoch {
		f, cause := &failedSplit{reason: reason, tick: m.scheduler.tick}, bySize
		if len(resp.Keys) > 0 {
			f.key = resp.Keys[0]
		}
		if o.loadParts > 0 {
			cause = byLoad
		}
		if resp.PartsLeases {
			f.reason = "leases that would be parted from their keys"
		}
		switch {
		case resp.Outcome == statspb.SplitResponse_NO_GAIN:
			f.noGain = true
			f.stores = o.fewestStores
		case resp.ExtraWork > 0:
			f.extraWork, f.gain = float64(resp.ExtraWork), 1/(1-float64(req.GetRelief()))-1
			f.stores = o.fewestStores
		}
		o.Result, r.unsplit[cause] = resultDeclined+f.reason, f
	}
}

func (s *scheduler) requestSplit(o *Operator) {
	req := &statspb.SplitRequest{Region: uint64(o.Group), Epoch: o.region.Epoch, LoadParts: uint32(o.loadParts), ByKeys: o.byKeys}
	if o.loadParts > 0 {
		stores := len(s.usableStores())
		// A response may belong to any of the repeated requests.
		if o.fewestStores == 0 || stores < o.fewestStores {
			o.fewestStores = stores
		}
		// The store is asked even without relief, because its sample also finds hot keys.
		relief := 0.0
		if mayGain(o.region, stores, &s.policy) {
			relief = splitRelief(o.region.load, o.loadParts, len(o.region.voters), stores)
		}
		req.Relief = new(float32(relief))
	}
	s.round.Splits = append(s.round.Splits, Split{o.From, req})
}

// canSplit does not require a regular region: one whose drain is blocked must not grow without limit.
func (s *scheduler) canSplit(r *regionState, cause splitCause) bool {
	f := r.unsplit[cause]
	return r.operator == nil && r.leader != nil && r.sized() && r.requestedTick != s.tick && !r.Joint() &&
		r.leader.splitting < splitsPerStore && (f == nil || f.mayRetry(s.tick, len(s.usableStores())))
}

func (s *scheduler) splitBySize(r *regionState, reason string) {
	s.start(r, Operator{Kind: SplitRegion, from: r.leader, Reason: reason})
}

// splitByLoad asks the replica that sees most requests. For reads that may be a follower.
func (s *scheduler) splitByLoad(r *regionState, parts int) {
	busiest, load := replicaReport{store: r.leader}, 0.0
	for _, x := range r.reports {
		if x.store.fresh && x.current() {
			if load += x.load.total(); x.load.total() > busiest.load.total() {
				busiest = x
			}
		}
	}
	// The reports may be older than a move, and a store without a replica would never respond.
	_, present := r.PeerOn(busiest.store.id)
	if present && load >= 2*s.policy.noiseLoad() { // else the load has ended, and only its average remains
		s.start(r, Operator{Kind: SplitRegion, from: busiest.store, loadParts: parts, Reason: "load"})
	}
}

// storeLoad returns the load of a region that would be one store's share of the leaders' work.
func (s *scheduler) storeLoad() float64 {
	return s.total / float64(max(1, len(s.usableStores())))
}

// splitRegions splits regions that are too large, and, while load is uneven, those with more than one store's
// share of it. It makes as few parts as will do: more regions mean smaller batches.
func (s *scheduler) splitRegions() {
	// Colocated leaders are not balanced, but a split may still give a region more goroutines, or find a hot key.
	uneven := s.balance[leaderLoad].active || s.balance[replicaLoad].active || s.colocated && s.pressed
	part := max(s.storeLoad(), s.policy.noiseLoad())
	for _, r := range s.regions {
		shares := 1.5
		if r.AutoSplit && s.tick-r.spanTick < smoothingTicks {
			shares = 3 // under overload, a new part's first rates are far from its lasting share
		}
		switch load := r.load.total(); {
		case uneven && load >= max(shares*part, 2*s.policy.noiseLoad()) && r.regular && s.measured(r) && s.canSplit(r, byLoad):
			s.splitByLoad(r, min(int(math.Round(load/part)), loadPartsMax))
		case s.policy.SplitBytes > 0 && r.bytes > s.policy.SplitBytes && s.canSplit(r, bySize):
			s.splitBySize(r, "size")
		case s.policy.SplitBytes > 0 && float64(r.keys) > s.policy.regionKeys() && s.canSplit(r, bySize):
			s.start(r, Operator{Kind: SplitRegion, from: r.leader, byKeys: true, Reason: "keys"})
		case s.outgrowsMove(r) && s.tick >= r.splitAfter:
			r.splitPause = min(max(1, 2*r.splitPause), retryTicks)
			r.splitAfter = s.tick + r.splitPause
			// It is no operator, because the move goes on. The epoch makes a repeated request harmless.
			req := &statspb.SplitRequest{Region: uint64(r.ID), Epoch: r.Epoch, ByKeys: r.bytes <= s.policy.SplitBytes}
			s.round.Splits = append(s.round.Splits, Split{r.reportedLeader().id, req})
		}
	}
}

// outgrowsMove reports whether a region has grown so much that its split cannot wait for the end of a move (K17).
func (s *scheduler) outgrowsMove(r *regionState) bool {
	if s.policy.SplitBytes == 0 {
		return false
	}
	if float64(r.bytes) < overgrown*s.policy.regionBytes() && float64(r.keys) < overgrown*s.policy.regionKeys() {
		return false
	}
	_, requested := s.dir.Cluster.MoveOf(r.ID)
	moving := requested || r.operator != nil && r.operator.Kind == MoveReplica
	return moving && r.sized() && !r.Joint() && r.reportedLeader() != nil
}

// refine halves one region of the fullest store when a dimension stays uneven and no whole region can move.
func (s *scheduler) refine(d dimension) {
	stores := s.ranked(d)
	if s.balance[d].ticks < refineTicks || s.unsettled > 0 || len(s.running) > 0 || len(stores) < 2 {
		return
	}
	if s.tick-s.busyTick < refineTicks {
		return // regions that rest may yet move
	}
	if limitedByClients(stores) || s.balancingWaitsFor() != "" {
		return
	}
	if d == leaderCount && stores[0].pressure.saturatedRecently() {
		return // it lacks CPU, not regions
	}
	if d == leaderCount && s.partners.preferred {
		return // both halves would stay in the set that has too many regions
	}
	from, loadMin := stores[len(stores)-1], max(s.storeLoad()/3, 2*s.policy.noiseLoad())
	cause, key := bySize, replicaBytes
	if d.isLoad() {
		cause, key = byLoad, d
	}
	var best *regionState
	for _, r := range from.regions {
		if !s.balanceable(r) || !s.canSplit(r, cause) || best != nil && r.amounts[key] <= best.amounts[key] {
			continue
		}
		// The halves of a third of the limit are too large to be merged again.
		large := s.policy.SplitBytes > 0 && r.bytes > s.policy.SplitBytes/3 && len(s.regions) < fewRegions*len(stores)
		// Leaders are counted only once load has spread them, so such a split is one by load in effect (K6).
		large = large && (d != leaderCount || mayGain(r, len(s.usableStores()), &s.policy))
		busy := r.load.total() >= loadMin && s.deviation(from, d) > refineBand+s.margin()
		if (cause == bySize && large || cause == byLoad && busy) && s.halfHelps(d, r, from, stores) {
			best = r
		}
	}
	switch {
	case best == nil:
	case cause == byLoad:
		s.splitByLoad(best, 2)
	default:
		s.splitBySize(best, d.String())
	}
}

// halfHelps reports whether another store could take half of a region.
func (s *scheduler) halfHelps(d dimension, r *regionState, from *storeState, stores []*storeState) bool {
	var half amounts
	half[d] = r.amounts[d] / 2
	if d == leaderLoad || d == leaderCount {
		return r.leader == from && slices.ContainsFunc(r.voters, func(to *storeState) bool {
			return s.canRelieve(from, to) && (d == leaderCount || s.gain(&half, leaderDimensions, from, to) > 0)
		})
	}
	half[replicaLoad], half[replicaBytes] = r.amounts[replicaLoad]/2, r.amounts[replicaBytes]/2
	return slices.ContainsFunc(stores, func(to *storeState) bool {
		allowed := s.partners.strangers(to, r.voters, from) == 0 || s.worthPartners(d, from, to)
		return allowed && s.mayMove(r, from, to) && !s.overloads(&half, from, to) && s.gain(&half, replicaDimensions, from, to) > 0
	})
}
