package peering

import "time"

// joinPatience decides when a joining node gives up. One failed attempt must not end a long wait, so each wait renews
// the time that is left for other failures. A wait lasts idleInterval.
type joinPatience struct {
	usual                time.Duration
	giveUp, giveUpOnName time.Time
}

func newJoinPatience(usual time.Duration) *joinPatience {
	now := time.Now()
	return &joinPatience{usual: usual, giveUp: now.Add(usual), giveUpOnName: now.Add(resolvePatience)}
}

// claimPending notes a wait for the cluster, which has no limit.
func (p *joinPatience) claimPending() {
	p.giveUp = time.Now().Add(idleInterval + p.usual)
	p.giveUpOnName = time.Now().Add(idleInterval + resolvePatience)
}

// waitsForName notes a failed lookup, and reports whether the node waits for the name.
func (p *joinPatience) waitsForName() bool {
	p.giveUp = time.Now().Add(idleInterval + p.usual)
	return time.Now().Before(p.giveUpOnName)
}

// retries reports whether the node tries again after any other failure.
func (p *joinPatience) retries() bool { return time.Now().Before(p.giveUp) }
