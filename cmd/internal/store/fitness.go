package store

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
	"braid/raftstore/raftid"
	"braid/raftstore/transport"
)

// Fitness connects a placement.SelfCheck to the transport. It is safe for concurrent use.
type Fitness struct {
	cfg    *Config
	origin time.Time
	// ignored says that the last scheduler to ask was of a release that knows no probation.
	ignored atomic.Bool
	// onProbation belongs to the caller of sample.
	onProbation bool

	mu    sync.Mutex
	check placement.SelfCheck
	// As of the last sample.
	sampled, cpu time.Duration
	paths        map[raftid.StoreID]transport.Path
}

func newFitness(cfg *Config) *Fitness {
	f := &Fitness{cfg: cfg, origin: time.Now(), check: placement.SelfCheck{Rest: cfg.Rest}}
	cfg.Registry.MustRegister(f)
	return f
}

// verdict returns why the store is on probation, or nil.
func (f *Fitness) verdict() *statspb.Unfitness {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.check.Verdict(time.Since(f.origin))
}

var (
	descProbation = prometheus.NewDesc("braid_probation_remaining_seconds",
		"Time for which this member stays on probation unless the cause returns. Zero for all causes but the latest.", []string{"cause"}, nil)
	descProbationRoundTrip = prometheus.NewDesc("braid_probation_round_trip_seconds",
		"Round trip to half of its peers when this member was found slow. Zero unless it is on probation for that cause and has measured one.", nil, nil)
)

// Describe implements prometheus.Collector.
func (f *Fitness) Describe(ch chan<- *prometheus.Desc) {
	ch <- descProbation
	ch <- descProbationRoundTrip
}

// Collect implements prometheus.Collector.
func (f *Fitness) Collect(ch chan<- prometheus.Metric) {
	verdict := f.verdict()
	for cause, name := range statspb.Unfitness_Cause_name {
		left := 0.0
		if verdict != nil && verdict.Cause == statspb.Unfitness_Cause(cause) {
			left = verdict.SecondsLeft
		}
		ch <- prometheus.MustNewConstMetric(descProbation, prometheus.GaugeValue, left, strings.ToLower(name))
	}
	roundTrip := 0.0
	if verdict.GetCause() == statspb.Unfitness_SLOW {
		roundTrip = float64(verdict.QuorumSeconds)
	}
	ch <- prometheus.MustNewConstMetric(descProbationRoundTrip, prometheus.GaugeValue, roundTrip)
}

// exchange takes the scheduler's request, and returns the verdict for the response.
func (f *Fitness) exchange(req *statspb.StatsRequest) *statspb.Unfitness {
	f.ignored.Store(!req.WithholdsLeaders)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.check.Adopt(req.Unfit, time.Since(f.origin))
	if !f.cfg.Network.LocalUnfit() {
		return nil
	}
	return f.check.Verdict(time.Since(f.origin))
}

// observe returns the verdict after a new sample.
func (f *Fitness) observe() *statspb.Unfitness {
	f.mu.Lock()
	defer f.mu.Unlock()
	now, cpu, paths := time.Since(f.origin), f.cfg.CPUUsed(), f.cfg.Network.Paths()
	elapsed := max(now-f.sampled, 1).Seconds()
	s := placement.Sample{CPU: (cpu - f.cpu).Seconds() / elapsed / f.cfg.CPUs, CatchingUp: !f.cfg.CaughtUp(), StepDowns: f.cfg.Raft.Stats().StepDowns}
	for id, p := range paths {
		sent := p.SentBytes - min(p.SentBytes, f.paths[id].SentBytes)
		s.Peers = append(s.Peers, placement.PeerPath{
			Store: id, Alive: p.Alive, RoundTrip: p.RoundTrip, SendRate: float64(sent) / elapsed, Heard: p.Heard, Complains: p.Complains,
		})
	}
	f.sampled, f.cpu, f.paths = now, cpu, paths
	f.cfg.Network.Complain(f.check.Observe(s, now))
	return f.check.Verdict(now)
}

// sample is called by one goroutine. It logs without the lock, for which the scheduler and the doctor wait.
func (f *Fitness) sample() {
	verdict := f.observe()
	if verdict != nil && !f.onProbation {
		f.cfg.Logger.Warn("this member is unfit to lead", zap.String("cause", "it "+placement.DescribeUnfitness(verdict)))
	} else if verdict == nil && f.onProbation {
		f.cfg.Logger.Info("this member may lead again")
	}
	f.onProbation = verdict != nil
	f.cfg.Network.SetProbation(f.onProbation)
}
