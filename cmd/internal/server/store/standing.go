package store

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
	"braid/raftstore/standing"
	"braid/raftstore/transport"
)

// undoneFor is how long a metric shows that a transfer to this member was undone. That leaves the operator who made the
// transfer time to run the doctor.
const undoneFor = 10 * time.Minute

// saturatedCPU is the share of its processors from which a store counts as limited by them.
const saturatedCPU = 0.8

// Standing gives a standing.Judge the facts of its node, and reports the verdict. It is safe for concurrent use.
type Standing struct {
	cfg      *Config
	origin   time.Time
	stopping atomic.Bool
	// shortOfCPU is as of the last sample.
	shortOfCPU atomic.Bool
	// logged belongs to the caller of sample.
	logged standing.Cause

	mu          sync.Mutex
	judge       *standing.Judge
	undoneUntil time.Duration

	// As of the last sample, whose caller owns them.
	sampled, cpu time.Duration
	paths        map[raftid.StoreID]transport.Path
}

func newStanding(cfg *Config) *Standing {
	s := &Standing{cfg: cfg, origin: time.Now(), cpu: cfg.CPUUsed()}
	timeout := cfg.Tick * time.Duration(cfg.ElectionTicks)
	s.judge = standing.NewJudge(standing.Config{Rest: cfg.Rest, ElectionTimeout: timeout, Declared: cfg.LastChoice}, cfg.History, s.origin)
	cfg.Registry.MustRegister(s)
	cfg.Network.ReportClaim(s.claim)
	return s
}

func (s *Standing) verdict() standing.Verdict {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.judge.Verdict(time.Since(s.origin))
}

func (s *Standing) claim() standing.Claim {
	s.mu.Lock()
	c := s.judge.Claim(time.Since(s.origin))
	s.mu.Unlock()
	c.CatchingUp, c.Stopping = !s.cfg.CaughtUp(), s.stopping.Load()
	if pd, ok := s.cfg.Raft.Status(raftid.PDGroup); ok {
		c.Index = pd.Committed
	}
	return c
}

// report returns the verdict for the scheduler.
func (s *Standing) report() *statspb.LastChoice {
	if !s.cfg.Network.LocalIsLastChoice() {
		return nil
	}
	return placement.ReportVerdict(s.verdict())
}

// announceStop keeps the peers from transferring leadership to this member.
func (s *Standing) announceStop() {
	s.stopping.Store(true)
	s.cfg.Network.SendClaim()
}

// noteUndone records that the member has passed on the leadership that MoveLeader has given it.
func (s *Standing) noteUndone() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.undoneUntil = time.Since(s.origin) + undoneFor
}

// sample is called by one goroutine. It logs without the lock, for which probes wait.
func (s *Standing) sample() {
	facts := s.gather()
	s.mu.Lock()
	slowPeers := s.judge.Observe(facts, s.sampled)
	verdict := s.judge.Verdict(s.sampled)
	s.mu.Unlock()
	s.cfg.Network.Complain(slowPeers)
	switch {
	case verdict.Cause == s.logged:
	case verdict.Cause == standing.NoCause:
		s.cfg.Logger.Info("this member is no longer a last choice for leadership")
	case verdict.Cause.Measured():
		s.cfg.Logger.Warn("this member is a last choice for leadership", causeField(verdict))
	default:
		s.cfg.Logger.Info("this member is a last choice for leadership", causeField(verdict))
	}
	s.logged = verdict.Cause
}

func (s *Standing) gather() standing.Facts {
	now, cpu, paths := time.Since(s.origin), s.cfg.CPUUsed(), s.cfg.Network.Paths()
	elapsed := max(now-s.sampled, 1).Seconds()
	// A counter begins again if its peer is removed and added.
	rate := func(total, before uint64) float64 { return float64(total-min(total, before)) / elapsed }
	f := standing.Facts{CPU: (cpu - s.cpu).Seconds() / elapsed / s.cfg.CPUs(), CatchingUp: !s.cfg.CaughtUp(), StepDowns: s.cfg.Raft.Stats().StepDowns}
	for id, p := range paths {
		was := s.paths[id]
		f.Peers = append(f.Peers, standing.Peer{
			Store: id, Alive: p.Alive, ElectionTimeout: p.ElectionTimeout, RoundTrip: p.RoundTrip, Shortest: p.Shortest, Heard: p.Heard, Complains: p.Complains,
			Rate: max(rate(p.SentBytes, was.SentBytes), rate(p.ReceivedBytes, was.ReceivedBytes)),
		})
	}
	s.sampled, s.cpu, s.paths = now, cpu, paths
	s.shortOfCPU.Store(f.CPU >= saturatedCPU)
	return f
}

func causeField(v standing.Verdict) zap.Field {
	if v.Cause == standing.NoCause { // it has just ended
		return zap.Skip()
	}
	return zap.String("cause", "it "+placement.DescribeLastChoice(placement.ReportVerdict(v)))
}

var (
	descPenalty = prometheus.NewDesc("braid_probation_remaining_seconds",
		"Time for which this member stays a last choice unless the cause returns. Zero for all causes but the latest.", []string{"cause"}, nil)
	descRoundTrip = prometheus.NewDesc("braid_probation_round_trip_seconds",
		"Round trip to half of its peers when this member was found slow. Zero unless it is a last choice for that cause and has measured one.", nil, nil)
	descConfigured = prometheus.NewDesc("braid_last_choice_configured",
		"1 if this member's flags make it a last choice for leadership, and no fault does.", []string{"cause"}, nil)
	descUndone = prometheus.NewDesc("braid_last_choice_transfer_undone",
		"1 for ten minutes after this member, as a last choice, has passed on the PD leadership that was transferred to it.", nil, nil)

	measuredLabels   = map[standing.Cause]string{standing.Crashes: "restarts", standing.Blocked: "blocked", standing.Slow: "slow"}
	configuredLabels = map[standing.Cause]string{standing.Declared: "declared", standing.LongTimeout: "election_timeout"}
)

// Describe implements prometheus.Collector.
func (s *Standing) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descPenalty, descRoundTrip, descConfigured, descUndone} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (s *Standing) Collect(ch chan<- prometheus.Metric) {
	s.mu.Lock()
	now := time.Since(s.origin)
	verdict, undone := s.judge.Verdict(now), now < s.undoneUntil
	s.mu.Unlock()
	gauge := func(d *prometheus.Desc, applies bool, value float64, labels ...string) {
		if !applies {
			value = 0
		}
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	for cause, label := range measuredLabels {
		gauge(descPenalty, verdict.Cause == cause, verdict.Left.Seconds(), label)
	}
	for cause, label := range configuredLabels {
		gauge(descConfigured, verdict.Cause == cause, 1, label)
	}
	gauge(descRoundTrip, verdict.Cause == standing.Slow, verdict.RoundTrip.Seconds())
	gauge(descUndone, undone, 1)
}
