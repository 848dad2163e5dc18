package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/region/host"
)

// Supervisor connects the detection of corrupt replicas to their repair, on a running node. Open precedes the engine,
// and Attach the first request from a peer. Failure and Restarting may be called before either.
type Supervisor struct {
	Store      *Store
	Mismatches integrity.Mismatches
	Ledger     *integrity.Ledger // set by OpenLedger

	fail    func(error)
	node    Node
	checker *integrity.Checker
	dropped []pdpb.RegionID // diverged replicas that this start removed
	restart atomic.Bool     // a repair is recorded for the next start
}

// Alarms are the cluster's. *auth.Store is one.
type Alarms interface {
	Alarms() []*pb.AlarmMember
	SetAlarm(ctx context.Context, a *pb.AlarmMember, raised bool, why ...zap.Field) (bool, mvcc.Revision, error)
}

// Health is the node's monitor of regions.
type Health interface {
	SetCorrupt(id pdpb.RegionID, evidence string)
	// Lost returns the regions in which no voter has state.
	Lost() []pdpb.Descriptor
}

// Node is what a Supervisor needs once the replicas run.
type Node struct {
	Name string
	// Checks lacks the callbacks, which the Supervisor sets.
	Checks         integrity.Config
	InitialCheck   bool
	StepEvery      time.Duration // of a repair
	RequestTimeout time.Duration
	// Ready is closed once the replicas have been reconciled with a directory.
	Ready   <-chan struct{}
	Regions func() []pdpb.Descriptor
	Alarms  Alarms
	Health  Health
}

// Open runs a pending salvage, after the WAL is opened and before the engine is. fail stops the node.
func (s *Supervisor) Open(ctx context.Context, cfg Config, registry prometheus.Registerer, fail func(error)) (err error) {
	s.fail = fail
	if s.Store, err = Open(ctx, cfg); err != nil {
		return err
	}
	registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_quarantined_states", Help: "Damaged state engines that are kept until their replicas are rebuilt.",
	}, func() float64 { return float64(len(s.Store.Record().Quarantined)) }))
	registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_last_repair_timestamp_seconds", Help: "When this node last removed corrupt data; 0 if never.",
	}, func() float64 { return float64(max(s.Store.Record().Repaired.Unix(), 0)) }))
	return nil
}

// DropDiverged removes the replicas that the previous run found to differ. It must precede their start.
func (s *Supervisor) DropDiverged(e *engine.Engine) (err error) {
	s.dropped, err = s.Store.DropDiverged(e)
	return err
}

// OpenLedger must precede the start of the replicas. starts counts the starts on the data directory.
func (s *Supervisor) OpenLedger(e *engine.Engine, starts uint64) (err error) {
	s.Ledger, err = integrity.OpenLedger(e, starts, time.Now())
	return err
}

// Checker is nil before Attach.
func (s *Supervisor) Checker() *integrity.Checker { return s.checker }

// Restarting reports whether a repair is recorded for the next start.
func (s *Supervisor) Restarting() bool { return s.restart.Load() }

// Attach creates the checker, which serves peers from now on.
func (s *Supervisor) Attach(n Node) {
	n.Checks.Ledger, n.Checks.Diverged, n.Checks.Rebuilding = s.Ledger, s.onDiverged, s.rebuilding
	n.Checks.Conflict = func(d pdpb.Descriptor, evidence string) { s.raiseAlarm(0, d, evidence) } // etcd's id for "no majority"
	s.node, s.checker = n, integrity.New(n.Checks)
}

// StartChecks runs the checks that precede the first client, and starts the periodic ones. A store that had a diverged
// replica may have more, so it checks the others too.
func (s *Supervisor) StartChecks(ctx context.Context) error {
	tasks := s.node.Checks.Peers.Tasks
	if s.node.InitialCheck || len(s.dropped) > 0 {
		s.Store.cfg.Logger.Info("starting initial corruption check")
		replicas := slices.DeleteFunc(s.node.Checks.Host.All(), func(r *host.Replica) bool {
			return !r.Initialized() || slices.Contains(s.dropped, r.ID())
		})
		check := integrity.NewInitialCheck(s.checker, replicas, s.node.Regions)
		over := check.Round(ctx, false)
		if !over {
			tasks.Go(check.Finish) // a region without a quorum must not keep the others from being served
		}
	}
	if s.restart.Load() {
		return ErrRestart
	}
	s.reportUnrepairable()
	tasks.Go(s.checker.Run)
	tasks.Go(func(ctx context.Context) { s.checker.RunMismatches(ctx, &s.Mismatches) })
	return ctx.Err()
}

// OnDamaged records damage that the engine has found, and fails the node.
func (s *Supervisor) OnDamaged(cause error) { s.stop(cause, s.Store.MarkDamaged(cause)) }

func (s *Supervisor) onDiverged(regions []pdpb.Descriptor) {
	var err error
	for _, d := range regions {
		err = errors.Join(err, s.Store.MarkDiverged(d.Span), s.node.Checks.Host.Suspend(d.ID))
	}
	s.stop(fmt.Errorf("the replica of region %d %v differs from its peers", regions[0].ID, regions[0].Span), err)
}

func (s *Supervisor) rebuilding() bool {
	return s.restart.Load() || slices.ContainsFunc(s.dropped, func(id pdpb.RegionID) bool {
		r := s.node.Checks.Host.Get(id)
		return r != nil && !r.Initialized()
	})
}

// stop fails the node. It asks for a restart only if the repair was recorded.
func (s *Supervisor) stop(cause, recordErr error) {
	if recordErr != nil {
		s.fail(errors.Join(cause, recordErr))
		return
	}
	s.restart.Store(true)
	s.fail(fmt.Errorf("%w: %w", ErrRestart, cause))
}

func (s *Supervisor) raiseAlarm(member raftid.StoreID, d pdpb.Descriptor, evidence string) {
	if !slices.ContainsFunc(s.node.Alarms.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT }) {
		why := []zap.Field{zap.Uint64("region", uint64(d.ID)), zap.Stringer("range", d.Span), zap.String("evidence", evidence)}
		ctx, cancel := context.WithTimeout(s.node.Checks.Peers.Tasks.Context(), s.node.RequestTimeout)
		defer cancel()
		alarm := &pb.AlarmMember{MemberID: uint64(member), Alarm: pb.AlarmType_CORRUPT}
		if _, _, err := s.node.Alarms.SetAlarm(ctx, alarm, true, why...); err != nil {
			s.Store.cfg.Logger.Error("failed to raise CORRUPT alarm", append(why, zap.Error(err))...)
		}
	}
	s.node.Health.SetCorrupt(d.ID, evidence)
}

func (s *Supervisor) reportUnrepairable() {
	for _, d := range s.Store.Unrepairable {
		s.raiseAlarm(s.Store.cfg.Self, d, "its only copy fails a checksum")
	}
}

// Failure turns damage that stops a postponed repair's engine into a restart. Every start would meet it again.
func (s *Supervisor) Failure(err error) error {
	if s.Store == nil || !s.Store.Postponed() || !errors.Is(err, mvcc.ErrCorrupt) || errors.Is(err, ErrRestart) {
		return err
	}
	if recordErr := s.Store.MarkUnusable(); recordErr != nil {
		return errors.Join(err, recordErr)
	}
	s.restart.Store(true)
	return fmt.Errorf("%w: %w", ErrRestart, err)
}

// Run completes a repair, and keeps the alarm raised while it cannot.
func (s *Supervisor) Run(ctx context.Context) {
	select {
	case <-s.node.Ready:
	case <-ctx.Done():
		return
	}
	f := Follower{Store: s.Store, Peers: s.checker}
	for f.Pending() && task.Sleep(ctx, s.node.StepEvery) == nil {
		s.reportUnrepairable()
		for _, d := range s.node.Health.Lost() {
			s.raiseAlarm(0, d, "no replica has an intact copy")
		}
		step, err := f.Step(ctx, s.node.Regions(), func(d *pdpb.Descriptor) bool {
			r := s.node.Checks.Host.Served(d.ID)
			return r != nil && r.Descriptor().Span.Covers(d.Span) // the directory may predate a split
		})
		switch {
		case err != nil:
		case step.Restart:
			s.stop(errors.New("the postponed salvage can proceed"), nil)
			return
		case step.Stuck != nil:
			s.raiseAlarm(s.Store.cfg.Self, *step.Stuck, fmt.Sprintf("member %s cannot repair itself: %s", s.node.Name, step.Advice))
		case step.Disarm:
			err = s.disarm()
		}
		if err != nil && ctx.Err() == nil {
			s.Store.cfg.Logger.Error("failed to continue the repair; it will be retried", zap.Error(err))
		}
	}
}

func (s *Supervisor) disarm() error {
	ctx, cancel := context.WithTimeout(s.node.Checks.Peers.Tasks.Context(), s.node.RequestTimeout)
	defer cancel()
	if _, _, err := s.node.Alarms.SetAlarm(ctx, &pb.AlarmMember{MemberID: uint64(s.Store.cfg.Self), Alarm: pb.AlarmType_CORRUPT}, false); err != nil {
		return err
	}
	return s.Store.SetAlarmed(false)
}
