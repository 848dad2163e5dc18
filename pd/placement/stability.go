package placement

import "time"

// probationDivisor makes the first probation a minute at the default Policy.Rest, in which a node that restarts in a
// loop would usually fail again.
const probationDivisor = 10

// stability follows a store's restarts. Each one costs the regions that it leads an election, and restarts the timers of
// their leases, so a store that keeps restarting must not get leaders back each time (K8). It is lost with pd's term.
type stability struct {
	restarted   bool
	restartedAt time.Duration
	probation   time.Duration // from then; zero after a single restart, which an upgrade causes too
	withheld    bool          // as of this tick: the store gets no leaders
}

// restart doubles the probation with each restart that follows another within rest.
func (s *stability) restart(now, rest time.Duration) {
	repeated := s.restarted && now-s.restartedAt < rest
	s.restarted, s.restartedAt = true, now
	if !repeated {
		s.probation = 0
		return
	}
	s.probation = min(max(2*s.probation, rest/probationDivisor), rest)
}

func (s *stability) until() time.Duration { return s.restartedAt + s.probation }

// withholdLeaders marks the stores on probation, unless the others are no majority: the cause is then not theirs.
func withholdLeaders(stores []*storeState, now time.Duration) {
	unstable := 0
	for _, st := range stores {
		st.stability.withheld = now < st.stability.until()
		if st.stability.withheld {
			unstable++
		}
	}
	if 2*unstable < len(stores) {
		return
	}
	for _, st := range stores {
		st.stability.withheld = false
	}
}
