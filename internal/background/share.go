package background

import (
	"math"
	"time"
)

const (
	// busy is the use of its CPUs above which a node's requests queue noticeably.
	busy = 0.6
	// lateMax is how late timers may fire on average. Run queues, a cgroup's throttling and other programs all delay
	// them as they delay requests.
	lateMax = 2 * time.Millisecond
	// A WAL sync is slow if it takes both slowSyncMin and slowSyncFactor times the usual.
	slowSyncMin    = 10 * time.Millisecond
	slowSyncFactor = 4

	// In each sample, the share is multiplied by fall if clients are delayed, and otherwise by rise.
	fall, rise = 0.8, 1.03
	// floor is the part of its CPUs with which background work begins, and which it keeps however busy the node is.
	// Beside clients that use a third, it makes work take about three times as long as at full speed.
	floor = 1.0 / 5
	// routineShare is the part of one core, or of a smaller quota, that a routine job never exceeds.
	routineShare = 1.0 / 8
	// A node that uses the part saturated of its CPUs has queues anyway, and growth is its only cure. Its floor is
	// saturatedFactor times as high, which alone cannot keep a half busy node saturated.
	saturated, saturatedFactor = 0.9, 2
	// diskFloor is the cores that work keeps on a slow disk. They copy about 8 MiB a second.
	diskFloor = 1.0 / 20
	// repairFloor is about the part of a saturated node's CPUs that an unpaced copy gets.
	repairFloor = 1.0 / 2
	// forgetAfter is the time without work after which the share returns to the floor.
	forgetAfter = 5 * time.Second
)

// Cause says why work is held back.
type Cause string

// The causes, as metrics and progress reports show them.
const (
	// Clients means that the node serves clients, and that work is routine or has not reached its speed yet.
	Clients Cause = "clients"
	CPU     Cause = "cpu"
	Delay   Cause = "delay"
	Disk    Cause = "disk"
)

// Describe returns a remark for a progress report, or "" for no cause. It accepts the causes of later releases.
func (c Cause) Describe() string {
	switch c {
	case "":
		return ""
	case CPU:
		return "held back because a member's CPUs are busy"
	case Delay:
		return "held back because a member's requests wait for a CPU"
	case Disk:
		return "held back because a member's disk is slow"
	}
	return "held back to leave room for clients"
}

// Worse returns the cause that says more about a cluster.
func (c Cause) Worse(other Cause) Cause {
	if c == "" || c == Clients && other != "" {
		return other
	}
	return c
}

// signals are what a node has observed since its last sample.
type signals struct {
	wakeUps   int
	late      time.Duration // the sum over the wake-ups
	slowSyncs time.Duration // their total time
	busy      bool          // work has waited for the node's other use of its CPUs
	limited   bool          // work that is not routine has waited for the share
}

// account records what some work has paid for.
type account struct {
	paid time.Duration // when the work so far is paid for
	// cpuPaid is the process's CPU time that the waits so far have made room for.
	cpuPaid time.Duration
}

// share decides how long background work waits. It has no clock, and its caller serializes the calls. All times count
// from one origin.
type share struct {
	cpus  float64
	cores float64 // that all background work may use together
	// Repairs have their own account, because the slices of less urgent work cost much longer waits.
	repairs, others account
	seen            signals
	// utilization is a moving average of the part of its CPUs that the process uses. cpuSampled is its CPU time at the last sample.
	utilization float64
	cpuSampled  time.Duration

	cause     Cause
	causeAt   time.Duration
	workedAt  time.Duration // the last slice that was not routine
	usualSync time.Duration // a moving average from the times without such work
}

func newShare(cpus float64, cpuUsed time.Duration) share {
	return share{cpus: cpus, cores: floor * cpus, cause: Clients, workedAt: -forgetAfter, cpuSampled: cpuUsed}
}

// charge pays for a slice of work that has just ended, and returns how long its job must wait. The slice costs its time
// at the share. Down to the floor it costs more, so that all of the process's CPU time, cpuUsed, stays below its limit.
// That also covers what a slice causes elsewhere, such as Go GC, and answers a burst of requests within one slice.
func (s *share) charge(now, worked, cpuUsed time.Duration, u Urgency) time.Duration {
	if u != Routine {
		if now-s.workedAt >= forgetAfter {
			s.cores = min(s.cores, floor*s.cpus)
		}
		s.workedAt = now
	}
	if s.utilization > saturated { // throttling and other goroutines then make nearly every slice seem long
		worked = min(worked, slice)
	}
	most, least, process := s.limits(u)
	atShare, atFloor := at(worked, most), at(worked, least)
	a := &s.others
	if u == Repair {
		a = &s.repairs
	}
	a.cpuPaid = max(a.cpuPaid, cpuUsed-time.Duration(s.cpus*float64(sampleEvery)))
	cost := min(max(at(cpuUsed-a.cpuPaid, process), atShare), atFloor)
	a.cpuPaid = min(a.cpuPaid+time.Duration(process*float64(cost)), cpuUsed)

	if now-a.paid > sampleEvery { // a shorter delay, as by a late wake-up, does not cost the work its share
		a.paid = now - worked
	}
	a.paid += cost
	wait := a.paid - now
	if u == Routine {
		return max(wait, at(worked, routineShare*min(s.cpus, 1))-worked)
	}
	if wait > 0 && cost > atShare {
		s.seen.busy = true
	} else if wait > 0 {
		s.seen.limited = true
	}
	return wait
}

// limits returns the cores that work gets at most and at least, and those that the whole process should stay below. A
// repair yields only to a slow disk, because its duration matters more than the clients' latency.
func (s *share) limits(u Urgency) (most, least, process float64) {
	most, least = s.cores, min(s.cores, floor*s.cpus)
	switch {
	case u == Repair && s.cause == Disk:
		return repairFloor / floor * most, repairFloor / floor * least, saturated * s.cpus
	case u == Repair:
		// A slice that has waited for a peer seems longer than it was, so only the process's CPU time counts.
		return math.Inf(1), repairFloor * s.cpus, saturated * s.cpus
	case s.utilization > saturated:
		return saturatedFactor * most, saturatedFactor * least, busy * s.cpus
	}
	return most, least, busy * s.cpus
}

// at returns the time in which so many cores do some work.
func at(work time.Duration, cores float64) time.Duration { return time.Duration(float64(work) / cores) }

// observeSync records a WAL sync.
func (s *share) observeSync(now, took time.Duration) {
	if now-s.workedAt >= forgetAfter {
		s.usualSync += (took - s.usualSync) / 16
	} else if took > max(slowSyncMin, slowSyncFactor*s.usualSync) {
		s.seen.slowSyncs += took
	}
}

// observeWakeUp records how late a job's timer has fired.
func (s *share) observeWakeUp(late time.Duration) {
	s.seen.wakeUps++
	s.seen.late += late
}

// adjust ends a sample. The share rises only while it limits work, so that a later burst cannot use what it has saved up.
func (s *share) adjust(now, elapsed, cpuUsed time.Duration, cpus float64) {
	used := (cpuUsed - s.cpuSampled).Seconds() / elapsed.Seconds() / cpus
	s.utilization += (used - s.utilization) * min(elapsed.Seconds()/quietAfter.Seconds(), 1)
	s.cpuSampled = cpuUsed

	// A sample with few timers can miss the wait for a CPU that has made its syncs slow.
	if s.cause == Delay && now-s.causeAt < quietAfter {
		s.seen.slowSyncs = 0
	}
	cause, lowest := s.seen.judge(elapsed), floor*cpus
	if cause == Disk {
		lowest = min(lowest, diskFloor)
	}
	switch {
	case (cause == Delay || cause == Disk) && s.cores >= lowest:
		s.cores = max(s.cores*fall, lowest)
	case s.seen.limited:
		s.cores *= rise
	}
	if cause != Clients || now-s.causeAt >= quietAfter {
		s.cause, s.causeAt = cause, now
	}
	s.cores, s.cpus, s.seen = min(s.cores, cpus), cpus, signals{} // a pod can be resized while it runs
}

// judge returns Clients if nothing delays them. The disk comes last, because the time of a sync includes its wait for a CPU.
func (s signals) judge(elapsed time.Duration) Cause {
	switch {
	case s.late > lateMax*time.Duration(s.wakeUps):
		return Delay
	case s.busy:
		return CPU
	case s.slowSyncs > elapsed/slowSyncFactor:
		return Disk
	}
	return Clients
}
