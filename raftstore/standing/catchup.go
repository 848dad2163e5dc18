package standing

import "time"

// CatchUp decides when a member that has started has caught up (K14): once its voters have applied two of PD's cuts in
// a row, each soon after it was the newest. One would not do, because the log that has piled up behind a snapshot
// follows it. The result is final, or under overload all members could lag and leave their load balancer together.
type CatchUp struct {
	// TargetFor is for how long one cut is aimed at, so that a busy follower can reach it.
	TargetFor time.Duration

	target  uint64
	expires time.Duration // zero without a target
	reached int           // targets in a row
}

// Target returns the cut to apply. Unless ok, the caller must get the newest one confirmed by a quorum, and call Aim.
func (c *CatchUp) Target(now time.Duration) (cut uint64, ok bool) { return c.target, now < c.expires }

// Aim sets a new target.
func (c *CatchUp) Aim(cut uint64, now time.Duration) {
	if c.expires > 0 && now >= c.expires {
		c.reached = 0
	}
	c.target, c.expires = cut, now+c.TargetFor
}

// Reached notes that all local voters have applied a cut, and reports whether the member has now caught up.
func (c *CatchUp) Reached(cut uint64) (caughtUp bool) {
	if c.expires > 0 && cut >= c.target {
		c.reached++
		c.expires = 0
	}
	return c.reached >= 2
}
