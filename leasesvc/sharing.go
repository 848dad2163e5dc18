package leasesvc

import "time"

// sharing decides whether expiring leases share revisions. etcd gives each lease its own, and some clients read only the
// first event of a response. But an expiry's cost is mostly fixed, so leases share once single revisions would make
// them a second late, and then until none waits. It is deterministic, and Service.mu guards it.
type sharing struct {
	on      bool
	due     int            // leases that wait for their expiry to start
	latency time.Duration  // of recent expiries since leases began to wait; 0 if none has ended
	running map[uint64]int // expiries by group, apart from trials and those that have taken long
}

const (
	// singlesPerGroup expiries run at a time. That leaves room for other groups if this one has lost a quorum.
	singlesPerGroup = 8
	// singlesMax is how many leases etcd revokes in a second. Up to singlesMin never share, since a few slow expiries
	// say little about the next.
	singlesMin, singlesMax = 32, 1000
)

// setDue records how many leases wait.
func (s *sharing) setDue(n int) {
	if s.due == 0 {
		s.latency = 0
	}
	s.due = n
	s.on = n > 0 && (s.on || n > s.singlesPerSecond())
}

func (s *sharing) singlesPerSecond() int {
	if s.latency == 0 {
		return singlesMax
	}
	return max(singlesMin, int(min(singlesMax, singlesPerGroup*time.Second/s.latency)))
}

// observe records how long an expiry took, or has taken so far.
func (s *sharing) observe(took time.Duration) {
	if s.latency == 0 {
		s.latency = took
	}
	s.latency += (took - s.latency) / 4
}

// admits reports whether an action's group has room for it.
func (s *sharing) admits(a *Action) bool {
	return s.on || a.Kind != Expire || s.running[a.Group] < singlesPerGroup
}
