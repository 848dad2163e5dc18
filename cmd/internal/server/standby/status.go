package standby

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/rpc/standbypb"
	"braid/internal/rpcid"
)

var statusCall = peercall.Method[peercall.None, *standbypb.StatusResponse]{
	ID: rpcid.StandbyStatus, Timeout: time.Second,
	Request: peercall.Empty(), Response: peercall.Proto[standbypb.StatusResponse](),
}

// lag is what a member knows of the source, from its own follower or the leader's. It outlives both, so the lag keeps
// growing while there is none.
type lag struct {
	mu        sync.Mutex
	currentAt time.Time
	measured  bool // currentAt is not just when the node started
	head      int64
	problem   string
	// remote is the leader's last report, while another member leads.
	remote *standbypb.StatusResponse
}

func (l *lag) setProblem(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.problem = ""; err != nil {
		l.problem = describe(err)
	}
}

func (l *lag) observe(f *follower) {
	state := f.state()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.head = max(l.head, int64(state.Head))
	if !state.CurrentAt.IsZero() && (!l.measured || state.CurrentAt.After(l.currentAt)) {
		l.currentAt, l.measured = state.CurrentAt, true
	}
}

func (l *lag) adopt(leader *standbypb.StatusResponse, asked time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remote, l.problem, l.head = leader, leader.Problem, max(l.head, leader.SourceRevision)
	if at := asked.Add(-time.Duration(leader.LagSeconds * float64(time.Second))); !l.measured || leader.LagMeasured && at.After(l.currentAt) {
		l.currentAt, l.measured = at, leader.LagMeasured
	}
}

// Report returns the status as this member last knew it. It is nil if the cluster never was a standby.
func (s *Service) Report() *standbypb.StatusResponse {
	v, err := s.store.local()
	if err != nil {
		return &standbypb.StatusResponse{State: &standbypb.State{}, Problem: err.Error()}
	}
	if v.state == nil {
		return nil
	}
	r := &standbypb.StatusResponse{State: v.state, Revision: int64(s.cfg.Cluster.Mark().Rev), MultiGroup: s.cfg.Cluster.MultiGroup()}
	if v.state.Writable() {
		return r
	}
	last := s.polled.Load()
	r.UsersOutdated = last.outdated(v)
	r.UsersCurrent = !r.UsersOutdated && last.current(v)
	f := s.follower.Load()
	if f != nil {
		s.lag.observe(f)
	}
	s.lag.mu.Lock()
	r.Source, r.SourceRevision, r.Problem = s.cfg.Source.Endpoints, max(s.lag.head, int64(last.head), v.state.SourceRevision), s.lag.problem
	r.LagSeconds, r.LagMeasured = time.Since(s.lag.currentAt).Seconds(), s.lag.measured
	leader := s.lag.remote
	s.lag.mu.Unlock()
	if f != nil {
		r.Leases = f.writer.leaseCount.Load()
		if step := f.step.Load(); step != nil {
			r.Step, r.DoneBytes, r.TotalBytes = step.name, step.done, step.total
		}
		if err := f.problem(); err != nil {
			r.Problem = describe(err)
		}
	} else if leader != nil && !s.leading() {
		r.Leases, r.Step, r.DoneBytes, r.TotalBytes = leader.Leases, leader.Step, leader.DoneBytes, leader.TotalBytes
		if len(r.Source) == 0 {
			r.UsersCurrent = !r.UsersOutdated && leader.UsersCurrent
		}
	}
	if v.state.Phase == standbypb.Phase_FAILED {
		r.Problem = v.state.Failure
	}
	if r.Problem == "" && r.UsersOutdated && last.err != nil {
		r.Problem = describe(last.err)
	}
	if r.SourceRevision > 0 {
		r.SourceRevision = max(r.SourceRevision, r.Revision)
	}
	return r
}

func (s *Service) serveStatus(context.Context, peercall.None) (*standbypb.StatusResponse, error) {
	if r := s.Report(); r != nil {
		return r, nil
	}
	return nil, errNoStandby
}

// askLeader updates what a member that does not lead knows.
func (s *Service) askLeader(ctx context.Context) {
	leader, asked := s.cfg.Leader(), time.Now()
	if s.writable.Load() || leader == s.cfg.Peers.Self {
		return
	}
	if leader == 0 {
		s.lag.setProblem(errors.New("the standby has no leader"))
	} else if r, err := statusCall.Call(ctx, s.cfg.Peers, leader, peercall.None{}); err != nil {
		s.lag.setProblem(fmt.Errorf("failed to reach the standby's leader %s: %w", leader, err))
	} else {
		s.lag.adopt(r, asked)
	}
}

// pollLeader keeps the metrics of every member current. On the leader, it discards old samples of the source.
func (s *Service) pollLeader(ctx context.Context) {
	for task.Sleep(ctx, time.Second) == nil {
		s.askLeader(ctx)
		if f := s.follower.Load(); f != nil {
			s.lag.observe(f)
		}
	}
}

// Status implements standbypb.StandbyServer.
func (s *Service) Status(ctx context.Context, _ *standbypb.StatusRequest) (*standbypb.StatusResponse, error) {
	s.askLeader(ctx)
	r, err := s.serveStatus(ctx, peercall.None{})
	return r, toStatus(err)
}

var (
	descLagSeconds = prometheus.NewDesc("braid_standby_lag_seconds", "Time since the standby last had every revision of its source.", nil, nil)
	descLagRevs    = prometheus.NewDesc("braid_standby_lag_revisions", "Known revisions of the source that this member has not applied.", nil, nil)
	descPhase      = prometheus.NewDesc("braid_standby_phase", "1 for the phase of the standby.", []string{"phase"}, nil)
)

// collector has no metrics in a cluster that is writable.
type collector struct{ s *Service }

func (collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descLagSeconds
	ch <- descLagRevs
	ch <- descPhase
}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	r := c.s.Report()
	if r == nil || r.State.Writable() {
		return
	}
	ch <- prometheus.MustNewConstMetric(descLagSeconds, prometheus.GaugeValue, r.LagSeconds)
	ch <- prometheus.MustNewConstMetric(descLagRevs, prometheus.GaugeValue, float64(r.LagRevisions()))
	ch <- prometheus.MustNewConstMetric(descPhase, prometheus.GaugeValue, 1, r.State.Phase.Name())
}
