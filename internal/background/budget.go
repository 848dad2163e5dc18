// Package background gives all background work of a node one budget of CPU time, so that clients do not feel it.
//
// A job calls Pause after each small step, and sleeps there when the node's share is spent. The share falls quickly
// while clients are delayed, and rises slowly. Nothing waits while the node has no clients, and urgent work never does.
// docs/design/background.md has the reasons.
package background

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	sampleEvery = 100 * time.Millisecond
	// A node has clients for quietAfter after a write, or after a sample with requestsMin other requests a second. Fewer
	// may be the polls of the operation itself.
	quietAfter  = time.Second
	requestsMin = 30
)

// Urgency ranks work.
type Urgency uint8

// The urgencies, lowest first.
const (
	// Routine work only has to keep up, and nobody waits for it.
	Routine Urgency = iota
	// Planned work gets the whole share.
	Planned
	// Repair restores the copies that a failure has cost, and gets all that the clients leave.
	Repair
	// Urgent work restores a quorum, frees a full disk or prevents a write stall.
	Urgent
)

// Demand is what a node's clients and replicas need.
type Demand struct {
	// Revision is the cluster's. Requests is a running total of those from the node's clients and from other nodes.
	Revision, Requests int64
	// Urgency applies to all of the node's work, because an urgent copy waits for flushes, for drops, and for slots that
	// other copies hold. Repair leaves routine work alone.
	Urgency Urgency
}

// Config connects a Budget to its node.
type Config struct {
	// CPUs returns the cores that the process can use, and CPUUsed its CPU time.
	CPUs    func() float64
	CPUUsed func() time.Duration
	// TimerSlack is how late the kernel may fire a timer without any load.
	TimerSlack time.Duration
	// OnWait, if set, is told of each wait when it ends.
	OnWait func(work string, cause Cause, waited time.Duration)
}

// Budget is safe for concurrent use. It has no goroutine: jobs take the samples, so an idle node takes none. The jobs
// of a nil Budget never wait.
type Budget struct {
	cfg    Config
	origin time.Time
	// sampling is held by the job that takes a sample. That calls other components, which mu could not allow.
	sampling  sync.Mutex
	demand    func() Demand // guarded by sampling
	sampledAt atomic.Int64  // a time.Duration

	mu         sync.Mutex
	share      share
	lastDemand Demand
	quietAt    time.Duration
	changed    chan struct{} // is closed when a sleeping job may have become urgent
	heldUntil  time.Duration // the end of the last wait of work that was not routine
	cpuUsed    time.Duration // see CPUUsed
	cpuCounted time.Duration // the process's CPU time when that last rose
}

// New returns a budget that holds nothing back until Follow is called.
func New(cfg Config) *Budget {
	return &Budget{
		cfg: cfg, origin: time.Now(), share: newShare(cfg.CPUs(), cfg.CPUUsed()), heldUntil: -quietAfter,
		demand: func() Demand { return Demand{} }, changed: make(chan struct{}),
	}
}

func (b *Budget) now() time.Duration { return time.Since(b.origin) }

// Follow tells the budget where to see the node's clients. Jobs call demand, so it must not wait for them.
func (b *Budget) Follow(demand func() Demand) {
	if b == nil {
		return
	}
	b.sampling.Lock()
	defer b.sampling.Unlock()
	first := demand()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.demand, b.lastDemand = demand, first
}

// ObserveSync records how long a sync of the WAL took.
func (b *Budget) ObserveSync(took time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.share.observeSync(b.now(), took)
}

// Recheck makes the sleeping jobs ask for their urgency again. Call it when one may have become urgent.
func (b *Budget) Recheck() {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.recheckLocked()
}

func (b *Budget) recheckLocked() {
	close(b.changed)
	b.changed = make(chan struct{})
}

// sample adjusts the share if that is due.
func (b *Budget) sample() {
	if b.now()-time.Duration(b.sampledAt.Load()) < sampleEvery || !b.sampling.TryLock() {
		return
	}
	defer b.sampling.Unlock()
	now, previous := b.now(), time.Duration(b.sampledAt.Load())
	if now-previous < sampleEvery {
		return
	}
	demand, cpus, cpuUsed := b.demand(), b.cfg.CPUs(), b.cfg.CPUUsed()

	b.mu.Lock()
	defer b.mu.Unlock()
	b.sampledAt.Store(int64(now))
	requests := float64(demand.Requests - b.lastDemand.Requests)
	if demand.Revision != b.lastDemand.Revision || requests > requestsMin*(now-previous).Seconds() {
		// After a long time without a sample, the clients may have left long ago. The next sample shows that.
		b.quietAt = max(previous+quietAfter, now+2*sampleEvery)
	}
	b.share.adjust(now, now-previous, cpuUsed, cpus)
	if demand.Urgency == Urgent && b.lastDemand.Urgency != Urgent {
		b.recheckLocked()
		b.heldUntil = now - quietAfter
	}
	b.lastDemand = demand
}

// charge pays for a slice, of which this node has done the part local. It returns when the job may go on.
func (b *Budget) charge(worked, local, cpuUsed time.Duration, u Urgency) (until time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now, least := b.now(), b.lastDemand.Urgency
	if u == Planned || u == Repair || u == Routine && now-b.heldUntil < quietAfter {
		b.cpuUsed += min(local, max(cpuUsed-b.cpuCounted, 0)) // the slices of jobs can overlap
		b.cpuCounted = max(b.cpuCounted, cpuUsed)
	}
	if u == Urgent || least == Urgent || now >= b.quietAt {
		return now
	}
	if u == Routine {
		return now + b.share.charge(now, worked, cpuUsed, u)
	}
	until = now + b.share.charge(now, worked, cpuUsed, max(u, least))
	if until > now {
		b.heldUntil = max(b.heldUntil, until)
	}
	return until
}

// watch reports whether all work is urgent, and returns a channel that is closed when that or a job's urgency may change.
func (b *Budget) watch() (urgent bool, changed <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lastDemand.Urgency == Urgent, b.changed
}

// noteWakeUp records how late a job's timer has fired.
func (b *Budget) noteWakeUp(late time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.share.observeWakeUp(max(late-b.cfg.TimerSlack, 0))
}

func (b *Budget) cause() Cause {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.share.cause
}

// Cores returns the share that background work has while there are clients.
func (b *Budget) Cores() float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.share.cores
}

// CPUUsed returns a running estimate of the CPU time that is not for clients: that of planned work and repairs, and of
// routine work while those are held back. It leaves out what they cause elsewhere, such as Go GC, and includes requests
// that ran during their slices.
func (b *Budget) CPUUsed() time.Duration {
	if b == nil {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.cpuUsed
}

// Urgency returns the least urgency of the node's work, as of the last sample.
func (b *Budget) Urgency() Urgency {
	if b == nil {
		return Routine
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lastDemand.Urgency
}

// HeldBack returns why work that somebody waits for has slept within the last second, or "" if none has.
func (b *Budget) HeldBack() Cause {
	if b == nil {
		return ""
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.now()-b.heldUntil >= quietAfter {
		return ""
	}
	return b.share.cause
}
