package placement

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb/statspb"
)

const (
	// pressureReports are averaged, so that pressure begins after three seconds of saturation, and not with a spike.
	pressureReports = 5
	// reliefPart of Policy.BusyShare ends pressure, so that a load around the threshold does not switch it on and off.
	reliefPart = 0.75
	// saturatedShare is the utilization from which a store has nothing to spare.
	saturatedShare = 0.95
	// nearlySaturatedShare is lower, so that a store that hovers around saturation can give up leaders.
	nearlySaturatedShare = 0.9
	// spareShare is the share of its processors below which a leader can afford smaller batches. Under Kubernetes' load
	// they cost up to a quarter of the throughput.
	spareShare = 0.7
)

// resource is something of a store that can limit requests.
type resource int

const (
	cpuResource resource = iota
	diskResource
	linkResource
	workerResource
	numResources
)

func (r resource) String() string {
	return [...]string{"CPU", "disk", "link", "busiest region's worker"}[r]
}

// utilization is how much of each resource a store uses, from 0 to 1.
type utilization [numResources]float64

func utilizationOf(stats *statspb.StoreStats) utilization {
	u := utilization{stats.Cpu, float64(stats.DiskBusy), float64(stats.LinkBusy), float64(stats.WorkerBusy)}
	for r, share := range u {
		u[r] = min(share, 1) // a short sample can exceed a CPU quota
	}
	return u
}

func (u utilization) highest() float64 { return slices.Max(u[:]) }

// pressure says whether any resource of a store limits requests (K16). It counts reports instead of ticks, because a
// saturated store is the most likely to report late.
type pressure struct {
	on bool
	// saturatedFor is the number of reports below saturatedShare until the store no longer counts as saturated.
	saturatedFor  int
	reports       [pressureReports]utilization // the latest first
	background    [pressureReports]float64     // the part of each report's CPU use that causes no pressure
	busiestRegion raftid.GroupID               // by its worker's time in the latest report
}

func (p *pressure) observe(stats *statspb.StoreStats, busyShare float64) {
	copy(p.reports[1:], p.reports[:])
	p.reports[0] = utilizationOf(stats)
	copy(p.background[1:], p.background[:])
	p.background[0] = backgroundCPU(stats)
	p.busiestRegion = raftid.GroupID(stats.BusiestRegion)
	p.saturatedFor = max(p.saturatedFor-1, 0)
	if p.latest() >= saturatedShare {
		p.saturatedFor = sustainTicks
	}
	threshold := busyShare
	if p.on {
		threshold *= reliefPart
	}
	p.on = p.demand().highest() >= threshold
}

// backgroundCPU returns the share of its processors that a store has given to background work. Such work fills
// them up to the threshold of pressure, so moves would otherwise cause further moves. On a saturated store, requests
// queue whatever the cause.
func backgroundCPU(stats *statspb.StoreStats) float64 {
	if stats.Cpu >= saturatedShare {
		return 0
	}
	return min(float64(stats.BackgroundCpu), stats.Cpu)
}

// demand is the mean utilization without background work.
func (p *pressure) demand() utilization {
	u := p.mean()
	for _, share := range p.background {
		u[cpuResource] -= share / pressureReports
	}
	return u
}

func (p *pressure) latest() float64 { return p.reports[0].highest() }

func (p *pressure) mean() (sum utilization) {
	for r := range sum {
		for _, u := range p.reports {
			sum[r] += u[r]
		}
		sum[r] /= pressureReports
	}
	return sum
}

// limit returns the resource that is used most, and how much.
func (p *pressure) limit() (resource, float64) {
	demand := p.demand()
	return resource(slices.Index(demand[:], demand.highest())), demand.highest()
}

func (p *pressure) limitedBy(r resource) bool {
	limit, _ := p.limit()
	return p.on && limit == r
}

func (p *pressure) saturatedRecently() bool { return p.saturatedFor > 0 }

func (p *pressure) saturatedThroughout() bool { return p.mean().highest() >= nearlySaturatedShare }

// limitedByWorkerOf reports whether a region's one goroutine causes the pressure, beside idle processors.
func (p *pressure) limitedByWorkerOf(region raftid.GroupID) bool {
	cpuBusy := slices.ContainsFunc(p.reports[:], func(u utilization) bool { return u[cpuResource] >= spareShare })
	return p.limitedBy(workerResource) && p.busiestRegion == region && !cpuBusy
}

// assessPressure decides whether load is a reason to change anything, and if so, lets the regions' load enter the
// score. Afterwards it stays there as it was, so that evening out the bytes does not undo what pressure has moved.
func (s *statistics) assessPressure() {
	pressed := slices.ContainsFunc(s.stores, func(st *storeState) bool { return st.usable() && st.pressure.on })
	// Pressure without requests has another cause, such as a compaction, or is about to end.
	s.pressed = pressed && s.total >= s.policy.noiseLoad() && !s.fading
	if !s.pressed {
		return
	}
	for _, r := range s.regions {
		r.scoredLoad = r.load
	}
}

// tooBusyFor reports whether a store is saturated, and busier than a leader that it might replace. It would be too
// slow for the writes that the gateways have admitted at that leader's rate.
func (st *storeState) tooBusyFor(leader *storeState) bool {
	return st.pressure.saturatedRecently() && (!leader.pressure.saturatedThroughout() || st.work() > (1+startBand)*leader.work())
}

// work compares stores whose utilization cannot, because both are at or near saturation. Leading is the smaller part of it.
func (st *storeState) work() float64 { return st.held[replicaLoad] + st.held[leaderLoad]/2 }
