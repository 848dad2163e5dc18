package placement

import (
	"time"

	"braid/pd/pdpb/statspb"
	"braid/raftstore/raftid"
	"braid/raftstore/standing"
)

// These names were released with 0.7. The product does not use them, and they only translate to package standing.

// PeerPath is what a store knows of one peer in a Sample.
type PeerPath struct {
	Store     raftid.StoreID
	Alive     bool
	RoundTrip time.Duration // zero if unknown
	SendRate  float64       // bytes per second since the last sample
	// Heard says that a probe has arrived lately, and Complains that its sender finds this store slow.
	Heard, Complains bool
}

// Sample is standing.Facts for a SelfCheck.
type Sample struct {
	Peers      []PeerPath
	CPU        float64
	CatchingUp bool
	StepDowns  uint64
}

// SelfCheck is a standing.Judge that knows nothing of crashes or flags. New code should use that.
type SelfCheck struct {
	// Rest is Policy.Rest.
	Rest time.Duration

	judge        *standing.Judge
	adopted      *statspb.Unfitness
	adoptedUntil time.Duration
}

// Observe takes a sample, and returns the peers that this store finds slow.
func (c *SelfCheck) Observe(s Sample, now time.Duration) (slowPeers []raftid.StoreID) {
	if c.judge == nil {
		c.judge = standing.NewJudge(standing.Config{Rest: c.Rest}, standing.History{}, time.Time{})
	}
	facts := standing.Facts{CPU: s.CPU, CatchingUp: s.CatchingUp, StepDowns: s.StepDowns}
	for _, p := range s.Peers {
		facts.Peers = append(facts.Peers, standing.Peer{
			Store: p.Store, Alive: p.Alive, RoundTrip: p.RoundTrip, Rate: p.SendRate, Heard: p.Heard, Complains: p.Complains,
		})
	}
	return c.judge.Observe(facts, now)
}

// Adopt takes another's verdict, which may be nil.
func (c *SelfCheck) Adopt(u *statspb.Unfitness, now time.Duration) {
	if until := now + time.Duration(u.GetSecondsLeft()*float64(time.Second)); u != nil && until > c.adoptedUntil {
		c.adopted, c.adoptedUntil = u, until
	}
}

// Verdict returns its own verdict or the adopted one, whichever lasts longer, or nil.
func (c *SelfCheck) Verdict(now time.Duration) *statspb.Unfitness {
	var own standing.Verdict
	if c.judge != nil {
		own = c.judge.Verdict(now)
	}
	if left := c.adoptedUntil - now; left > own.Left {
		return &statspb.Unfitness{Cause: c.adopted.Cause, SecondsLeft: left.Seconds(), QuorumSeconds: c.adopted.QuorumSeconds}
	}
	return ReportVerdict(own)
}
