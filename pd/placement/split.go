package placement

import (
	"maps"
	"math"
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

// splitRule splits regions that are too large, and, while load is uneven, those with more than one store's share of it.
// It makes as few parts as will do: more regions mean smaller batches.
type splitRule struct {
	shared
	attempts map[*regionState]splitAttempts
}

// splitAttempts records the splits that were tried since a region's span last changed.
type splitAttempts struct {
	failed [numSplitCauses]*failedSplit
	// During a move, the split is requested again at the tick next, which is pause ticks after the last request.
	next, pause int
}

// track forgets the attempts on regions that have been split or merged.
func (rule *splitRule) track() {
	maps.DeleteFunc(rule.attempts, func(r *regionState, _ splitAttempts) bool { return r.spanTick == rule.tick || !rule.listed(r) })
}

func (rule *splitRule) run() {
	// Colocated leaders are not balanced, but a split may still give a region more goroutines, or find a hot key.
	uneven := rule.score.balance[leaderLoad].active || rule.score.balance[replicaLoad].active || rule.score.colocated && rule.pressed
	part := max(rule.storeLoad(), rule.policy.noiseLoad())
	for _, r := range rule.regions {
		shares := 1.5
		if r.AutoSplit && rule.tick-r.spanTick < smoothingTicks {
			shares = 3 // under overload, a new part's first rates are far from its lasting share
		}
		switch load := r.load.total(); {
		case uneven && load >= max(shares*part, 2*rule.policy.noiseLoad()) && r.regular && rule.measured(r) && rule.canSplit(r, byLoad):
			rule.splitByLoad(r, min(int(math.Round(load/part)), loadPartsMax))
		case rule.policy.SplitBytes > 0 && r.bytes > rule.policy.SplitBytes && rule.canSplit(r, bySize):
			rule.splitBySize(r, "size")
		case rule.policy.SplitBytes > 0 && float64(r.keys) > rule.policy.regionKeys() && rule.canSplit(r, bySize):
			rule.ops.start(r, Operator{Kind: SplitRegion, from: r.leader, byKeys: true, Reason: "keys"})
		case rule.outgrowsMove(r):
			rule.splitDuringMove(r)
		}
	}
}

// ObserveSplit takes the response to a Split. Success shows in the directory.
func (m *Memory) ObserveSplit(req *statspb.SplitRequest, resp *statspb.SplitResponse) {
	if m.scheduler != nil {
		m.scheduler.splits.observe(req, resp)
	}
}

func (rule *splitRule) observe(req *statspb.SplitRequest, resp *statspb.SplitResponse) {
	r := rule.region(raftid.GroupID(req.Region))
	o := r.operator
	if o == nil || o.Kind != SplitRegion || o.loadParts != int(req.LoadParts) {
		return
	}
	o.responded = o.responded || resp.Outcome == statspb.SplitResponse_SPLIT
	if reason, failed := splitFailures[resp.Outcome]; failed && r.Epoch == req.Epoch {
		f, cause := &failedSplit{reason: reason, tick: rule.tick}, bySize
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
		a := rule.attempts[r]
		a.failed[cause] = f
		rule.attempts[r] = a
		o.Result = resultDeclined + f.reason
	}
}

// request repeats the requests of the splits that have not begun.
func (rule *splitRule) request() {
	for _, o := range rule.ops.running {
		if o.Kind == SplitRegion && o.region.spanTick <= o.beganTick {
			rule.requestSplit(o)
		}
	}
}

func (rule *splitRule) requestSplit(o *Operator) {
	req := &statspb.SplitRequest{Region: uint64(o.Group), Epoch: o.region.Epoch, LoadParts: uint32(o.loadParts), ByKeys: o.byKeys}
	if o.loadParts > 0 {
		stores := len(rule.usableStores())
		// A response may belong to any of the repeated requests.
		if o.fewestStores == 0 || stores < o.fewestStores {
			o.fewestStores = stores
		}
		// The store is asked even without relief, because its sample also finds hot keys.
		relief := 0.0
		if mayGain(o.region, stores, &rule.policy) {
			relief = splitRelief(o.region.load, o.loadParts, len(o.region.voters), stores)
		}
		req.Relief = new(float32(relief))
	}
	rule.ops.round.Splits = append(rule.ops.round.Splits, Split{o.From, req})
}

// canSplit does not require a regular region: one whose drain is blocked must not grow without limit.
func (rule *splitRule) canSplit(r *regionState, cause splitCause) bool {
	f := rule.attempts[r].failed[cause]
	return r.operator == nil && r.leader != nil && r.sized() && r.requestedTick != rule.tick && !r.Joint() &&
		r.leader.splitting < splitsPerStore && (f == nil || f.mayRetry(rule.tick, len(rule.usableStores())))
}

func (rule *splitRule) splitBySize(r *regionState, reason string) {
	rule.ops.start(r, Operator{Kind: SplitRegion, from: r.leader, Reason: reason})
}

// splitByLoad asks the replica that sees most requests. For reads that may be a follower.
func (rule *splitRule) splitByLoad(r *regionState, parts int) {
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
	if present && load >= 2*rule.policy.noiseLoad() { // else the load has ended, and only its average remains
		rule.ops.start(r, Operator{Kind: SplitRegion, from: busiest.store, loadParts: parts, Reason: "load"})
	}
}

// storeLoad returns the load of a region that would be one store's share of the leaders' work.
func (s *statistics) storeLoad() float64 {
	return s.total / float64(max(1, len(s.usableStores())))
}

// splitDuringMove requests a split, with growing pauses. That is no operator, because the move goes on. The epoch makes a
// repeated request harmless.
func (rule *splitRule) splitDuringMove(r *regionState) {
	a := rule.attempts[r]
	if rule.tick < a.next {
		return
	}
	a.pause = min(max(1, 2*a.pause), retryTicks)
	a.next = rule.tick + a.pause
	rule.attempts[r] = a
	req := &statspb.SplitRequest{Region: uint64(r.ID), Epoch: r.Epoch, ByKeys: r.bytes <= rule.policy.SplitBytes}
	rule.ops.round.Splits = append(rule.ops.round.Splits, Split{r.reportedLeader().id, req})
}

// outgrowsMove reports whether a region has grown so much that its split cannot wait for the end of a move (K17).
func (rule *splitRule) outgrowsMove(r *regionState) bool {
	if rule.policy.SplitBytes == 0 {
		return false
	}
	if float64(r.bytes) < overgrown*rule.policy.regionBytes() && float64(r.keys) < overgrown*rule.policy.regionKeys() {
		return false
	}
	_, requested := rule.dir.Cluster.MoveOf(r.ID)
	moving := requested || r.operator != nil && r.operator.Kind == MoveReplica
	return moving && r.sized() && !r.Joint() && r.reportedLeader() != nil
}

// recent reports whether a failure is still worth showing. While its cause lasts, retries renew it.
func (rule *splitRule) recent(f *failedSplit) bool {
	return f != nil && rule.tick-f.tick < 2*retryTicks
}
