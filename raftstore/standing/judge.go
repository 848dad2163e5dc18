package standing

import (
	"slices"
	"time"

	"braid/internal/raftid"
)

// SampleInterval is how often a Judge expects Facts.
const SampleInterval = time.Second

const (
	// A peer is slow if its round trip is slowFactor times that to a quorum, and slowMargin more. The zones of one
	// cloud region are within that margin.
	slowFactor = 2
	slowMargin = 20 * time.Millisecond
	// slowSamples is by how many the samples with complaints must outnumber those without. When the whole network slows
	// down, a member may see that on one path for two samples before it does on the others.
	slowSamples = 4
	// lightRate, in bytes per second to or from one peer, fills no link that a cluster can run on: the largest request
	// would take three seconds there. A member with more traffic may only be the first to fill its links.
	lightRate = 512 << 10
	// calmCPU is the share of its processors below which a member's round trips are the network's.
	calmCPU = 0.8
	// timeoutFactor makes an election timeout much longer than another. Raft campaigns after one to two timeouts, so in
	// etcd a member with twice the timeout never campaigns first.
	timeoutFactor = 2
	// restDivisor makes the first penalty a minute at the default Config.Rest, in which a member that crashes in a loop
	// would usually fail again.
	restDivisor = 10
	// penaltyDoublingsMax ends the longest penalty after eight tenths of Config.Rest. The scheduler needs the remainder
	// to return the member's leaders (K13).
	penaltyDoublingsMax = 3
)

// Cause says why a member is a last choice.
type Cause uint8

// The causes. The first three are measured, and end by themselves.
const (
	NoCause     Cause = iota
	Crashes           // its process has ended twice without a planned stop
	Blocked           // its leaders have stepped down, because their entries did not reach a quorum
	Slow              // most peers wait much longer for it than for each other
	LongTimeout       // its election timeout is much longer than that of most members
	Declared          // its operator has said so
)

// Measured reports whether the cause is a fault, and not the operator's choice.
func (c Cause) Measured() bool { return c == Crashes || c == Blocked || c == Slow }

// Verdict is why a member finds that it should not lead. The zero value says that it should.
type Verdict struct {
	Cause Cause
	// Left is the time until a measured cause stops counting, unless it returns.
	Left time.Duration
	// RoundTrip, with Slow, is the time within which half of its peers responded. Zero means unknown.
	RoundTrip time.Duration
}

// Peer is what a member knows of one peer in a sample.
type Peer struct {
	Store           raftid.StoreID
	Alive           bool
	ElectionTimeout time.Duration // zero if unknown
	RoundTrip       time.Duration // likewise
	Shortest        time.Duration // of all round trips since the start; likewise
	// Rate is the bytes per second since the last sample, in the busier direction. It leaves out the entries that this
	// member receives and the requests that it sends, which are the same wherever the leaders are: a far follower
	// would otherwise never be found under load.
	Rate float64
	// Heard says that a probe has arrived lately, and Complains that its sender finds this member slow.
	Heard, Complains bool
}

// Facts are what a member observes in a sample.
type Facts struct {
	Peers []Peer
	CPU   float64 // the share of its processors that it has used
	// CatchingUp is set from its start until it has the writes that it missed, which fill the links to it.
	CatchingUp bool
	// StepDowns counts, since the start, its leaders whose entries did not reach a quorum.
	StepDowns uint64
}

// Config is what a Judge knows from the start.
type Config struct {
	// Rest is within how long after the last fault the cluster is to be as before.
	Rest            time.Duration
	ElectionTimeout time.Duration
	Declared        bool
}

// Judge decides whether its own member should lead. A member does that itself, and from its peers' probes, because a
// narrow link also holds up the scheduler's calls. Times are monotonic, and zero at its creation.
type Judge struct {
	cfg         Config
	penalty     penalty
	slow        int // samples with complaints, less those without; at most slowSamples
	stepDowns   uint64
	longTimeout bool
}

// penalty is the time for which a measured cause counts.
type penalty struct {
	cause     Cause
	roundTrip time.Duration
	doublings int
	until     time.Duration
}

// NewJudge returns the judge of a run, whose history includes its start. One crash is forgiven, and each further one
// doubles the penalty.
func NewJudge(cfg Config, h History, now time.Time) *Judge {
	j := &Judge{cfg: cfg}
	if age, recent := h.sinceCrash(now); recent && h.Crashes > 1 {
		j.penalty = penalty{cause: Crashes, doublings: min(h.Crashes-2, penaltyDoublingsMax)}
		j.penalty.until = j.penaltyLength() - age
	}
	return j
}

func (j *Judge) penaltyLength() time.Duration { return j.cfg.Rest / restDivisor << j.penalty.doublings }

// penalize extends a penalty or begins one. That is twice as long as a recent one, because a member with a narrow link
// looks healthy until it leads again.
func (j *Judge) penalize(cause Cause, now time.Duration) {
	p := &j.penalty
	switch {
	case p.cause == NoCause || now >= p.until+j.cfg.Rest:
		p.doublings = 0
	case now >= p.until:
		p.doublings = min(p.doublings+1, penaltyDoublingsMax)
	}
	p.cause, p.roundTrip = cause, 0
	p.until = max(p.until, now+j.penaltyLength())
}

// Observe takes a sample, and returns the peers that this member finds slow.
func (j *Judge) Observe(f Facts, now time.Duration) (slowPeers []raftid.StoreID) {
	if f.StepDowns > j.stepDowns {
		j.penalize(Blocked, now)
	}
	j.stepDowns = f.StepDowns
	j.compareTimeouts(f.Peers)
	usual := quorumRoundTrip(f.Peers)
	j.weighComplaints(f, usual, now)
	for _, p := range f.Peers {
		// A very narrow link fails now and then. The complaint matters only if the peer comes back.
		if usual > 0 && (!p.Alive || p.RoundTrip > slowFactor*usual+slowMargin) {
			slowPeers = append(slowPeers, p.Store)
		}
	}
	return slowPeers
}

// compareTimeouts counts the peers that are down too, because a failover is when the result matters.
func (j *Judge) compareTimeouts(peers []Peer) {
	notShorter := 1
	for _, p := range peers {
		if p.ElectionTimeout == 0 || timeoutFactor*p.ElectionTimeout > j.cfg.ElectionTimeout {
			notShorter++
		}
	}
	j.longTimeout = isException(notShorter, 1+len(peers))
}

func (j *Judge) weighComplaints(f Facts, roundTrip, now time.Duration) {
	heard, complaints := 0, 0
	for _, p := range f.Peers {
		if p.Heard {
			heard++
		}
		if p.Heard && p.Complains {
			complaints++
		}
	}
	// A far member stays far under load, so load excuses only a member that has not been found slow without it.
	found := now < j.penalty.until && j.penalty.cause == Slow
	switch {
	case j.configured() != NoCause: // it may be far away on purpose
		j.slow = 0
	case f.loaded() && !found:
		j.slow = 0
	case 2*complaints > heard:
		j.slow = min(j.slow+1, slowSamples)
	default:
		j.slow = max(j.slow-1, 0)
	}
	if j.slow == slowSamples {
		j.penalize(Slow, now)
		j.penalty.roundTrip = roundTrip
	}
}

// loaded reports whether the member's own work explains long round trips.
func (f Facts) loaded() bool {
	return f.CPU >= calmCPU || f.CatchingUp || slices.ContainsFunc(f.Peers, Peer.mayQueue)
}

// mayQueue reports whether the member's traffic with a peer may be what delays it. A round trip that has never been
// much shorter is due to distance.
func (p Peer) mayQueue() bool {
	return p.Rate > lightRate && (p.RoundTrip == 0 || p.RoundTrip > p.Shortest+slowMargin)
}

func (j *Judge) configured() Cause {
	switch {
	case j.cfg.Declared:
		return Declared
	case j.longTimeout:
		return LongTimeout
	}
	return NoCause
}

// Verdict prefers a measured cause, since that needs the operator's attention.
func (j *Judge) Verdict(now time.Duration) Verdict {
	if p := j.penalty; now < p.until {
		return Verdict{Cause: p.cause, Left: p.until - now, RoundTrip: p.roundTrip}
	}
	return Verdict{Cause: j.configured()}
}

// Claim returns the verdict as probes carry it. The caller adds what it knows of its replicas.
func (j *Judge) Claim(now time.Duration) Claim {
	return Claim{Impaired: now < j.penalty.until, Declared: j.configured() != NoCause, ElectionTimeout: j.cfg.ElectionTimeout}
}

// quorumRoundTrip returns the time within which half of the live peers respond, or zero unless most are known.
func quorumRoundTrip(peers []Peer) time.Duration {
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
