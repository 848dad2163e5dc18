package placement

import "time"

// Policy configures the scheduler. That of the node which leads the placement group applies.
type Policy struct {
	// Interval is the length of a tick, in which the scheduler gathers statistics and decides once.
	Interval time.Duration
	// RepairAfter is how long a store is unreachable before its replicas are replaced; zero for never.
	RepairAfter time.Duration
	// Rest is how long a manual placement stands, a replica stays away from a store that it left, and a region
	// is cold and unchanged before it is merged (K2).
	Rest time.Duration
	// SplitBytes is the size above which a region is split; zero for never.
	SplitBytes uint64
	// LoadFloor is in requests per second. A twentieth of it is noise: less load is neither split nor balanced.
	LoadFloor float64
	// Colocate keeps region leaders with pd's leader while every store holds every region.
	Colocate bool
	// BusyShare is the utilization of any resource from which a store is under pressure (K16).
	BusyShare float64
	// CoreWrites, if zero, lets writes be split by load although every store has a replica (K6). Other values do
	// not differ, because the stores measure whether a region fills a core.
	CoreWrites float64
}

const (
	defaultSplitBytes = 256 << 20
	defaultLoadFloor  = 1000
	defaultCoreWrites = 10_000
)

// DefaultPolicy returns the policy of a node with default flags.
func DefaultPolicy() Policy {
	return Policy{
		Interval: time.Second, RepairAfter: 5 * time.Minute, Rest: 10 * time.Minute, SplitBytes: defaultSplitBytes,
		LoadFloor: defaultLoadFloor, Colocate: true, BusyShare: 0.6, CoreWrites: defaultCoreWrites,
	}
}

// defaultSplitKeys take a few seconds to delete, for which the region's other keys wait.
const defaultSplitKeys = 500_000

// regionKeys is the number of live keys above which a region is split. It grows with a raised SplitBytes.
func (p *Policy) regionKeys() float64 {
	return defaultSplitKeys * max(1, p.regionBytes()/defaultSplitBytes)
}

// regionBytes is the size to which other sizes are compared.
func (p *Policy) regionBytes() float64 {
	if p.SplitBytes == 0 {
		return defaultSplitBytes
	}
	return float64(p.SplitBytes)
}

// noiseLoad is the least load of a store that is worth balancing, and of a part that is worth a split. At the default
// of 50 requests a second, the average of random arrivals is still within stopBand.
func (p *Policy) noiseLoad() float64 { return p.LoadFloor / 20 }

// coldLoad is the load below which a region counts as idle. Two such regions together have a quarter of what a split needs.
func (p *Policy) coldLoad() float64 { return p.noiseLoad() / 4 }

// Times, in ticks.
const (
	staleTicks     = 5   // a store's statistics are ignored after this long
	smoothingTicks = 8   // the time constant of load averages
	blindTicks     = 2   // after a split, reports still include the load of the old span
	warmTicks      = 2   // after those, until the new load is trusted
	sustainTicks   = 3   // an imbalance lasts this long before it counts
	transferTicks  = 5   // for a leadership transfer, and between two of one region
	refineTicks    = 7   // without an operator before a region is split because none can move
	nextKeyTicks   = 4   // for the next key of a split into many parts
	joinTicks      = 10  // after a member has joined, for others that were started with it; etcd's checks admit them 5 s apart
	splitTicks     = 30  // for a split
	retryTicks     = 60  // before a region that could not be split is tried again
	stallTicks     = 120 // without progress before a learner is dropped (K3), and until its store is chosen again
)

// Budgets of running operators (K3).
const (
	copiesPerStore    = 2 // in copy weights: sent, and received
	splitsPerStore    = 4
	transfersPerStore = 32
	transfersMax      = stepsMax / 2
	mergesMax         = 8
)
