package placement

import (
	"slices"
	"time"

	"braid/pd/pdpb/statspb"
	"braid/raftstore/raftid"
)

const (
	// A peer is slow if its round trip is slowFactor times that to a quorum, and slowMargin more. The zones of one
	// cloud region are within that margin.
	slowFactor = 2
	slowMargin = 20 * time.Millisecond
	// slowSamples is by how many the samples with complaints must outnumber those without. When the whole network slows
	// down, a store may see that on one path for two samples before it does on the others.
	slowSamples = 4
	// lightRate, in bytes per second to one peer, fills no link that a cluster can run on: the largest request would
	// take three seconds there. A store that sends more may only be the first to fill its links, as its successor would.
	lightRate = 512 << 10
	// calmCPU is the share of its processors below which a store's round trips are the network's.
	calmCPU = 0.8
)

// PeerPath is what a store knows of one peer in a sample.
type PeerPath struct {
	Store     raftid.StoreID
	Alive     bool
	RoundTrip time.Duration // zero if unknown
	SendRate  float64       // bytes per second since the last sample
	// Heard says that a probe has arrived lately, and Complains that its sender finds this store slow.
	Heard, Complains bool
}

// Sample is what a store observes once a second.
type Sample struct {
	Peers []PeerPath
	CPU   float64 // the share of its processors that it has used
	// CatchingUp is set from its start until it has the writes that it missed, which fill the links to it.
	CatchingUp bool
	// StepDowns counts, since the start, its leaders whose entries did not reach a quorum.
	StepDowns uint64
}

// SelfCheck decides whether a store is on probation (K8). The store does that itself, and from its peers' probes, because
// a narrow link also holds up the scheduler's calls.
type SelfCheck struct {
	// Rest is Policy.Rest.
	Rest time.Duration

	probation probation
	slow      int // samples with complaints, less those without; at most slowSamples
	stepDowns uint64
}

// Observe takes a sample, and returns the peers that this store finds slow.
func (c *SelfCheck) Observe(s Sample, now time.Duration) (slowPeers []raftid.StoreID) {
	if s.StepDowns > c.stepDowns {
		c.probation.begin(statspb.Unfitness_BLOCKED, now, c.Rest)
	}
	c.stepDowns = s.StepDowns

	delay := quorumDelay(s.Peers)
	heard, complaints, loaded := 0, 0, s.CPU >= calmCPU || s.CatchingUp
	for _, p := range s.Peers {
		// A very narrow link fails now and then. The complaint matters only if the peer comes back.
		if delay > 0 && (!p.Alive || p.RoundTrip > slowFactor*delay+slowMargin) {
			slowPeers = append(slowPeers, p.Store)
		}
		if p.Heard {
			heard++
		}
		if p.Heard && p.Complains {
			complaints++
		}
		loaded = loaded || p.SendRate > lightRate
	}
	switch {
	case loaded && now >= c.probation.until:
		c.slow = 0
	case 2*complaints > heard:
		c.slow = min(c.slow+1, slowSamples)
	default:
		c.slow = max(c.slow-1, 0)
	}
	if c.slow >= slowSamples {
		c.probation.begin(statspb.Unfitness_SLOW, now, c.Rest)
		c.probation.delay = delay
	}
	return slowPeers
}

// Adopt takes the scheduler's verdict, which may be nil.
func (c *SelfCheck) Adopt(u *statspb.Unfitness, now time.Duration) { c.probation.adopt(u, now) }

// Verdict returns nil unless the store is on probation.
func (c *SelfCheck) Verdict(now time.Duration) *statspb.Unfitness { return c.probation.verdict(now) }

// quorumDelay returns the round trip within which half of the live peers respond, or zero unless most are known.
func quorumDelay(peers []PeerPath) time.Duration {
	var known []time.Duration
	live := 0
	for _, p := range peers {
		if p.Alive {
			live++
		}
		if p.Alive && p.RoundTrip > 0 {
			known = append(known, p.RoundTrip)
		}
	}
	if 2*len(known) <= live {
		return 0
	}
	slices.Sort(known)
	return known[(len(known)-1)/2]
}
