package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"braid/cmd/internal/admission"
	"braid/cmd/internal/health"
	"braid/cmd/internal/integrity"
	"braid/cmd/internal/repair"
	"braid/cmd/internal/task"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/region/host"
)

// repairStartsMax bounds the attempts of a start that keeps finding corruption.
const repairStartsMax = 4

// corruption connects the detection of corrupt replicas to their repair.
type corruption struct {
	node    *Node
	store   *repair.Store
	checker *integrity.Checker
	dropped []pdpb.RegionID // diverged replicas that this start removed
	restart atomic.Bool     // a repair is recorded for the next start

	mismatches integrity.Mismatches
}

// openRepair runs a pending salvage, after the WAL is opened and before the engine is.
func (n *Node) openRepair(ctx context.Context) (err error) {
	c, table := &n.corruption, n.identity.Table
	c.node = n
	if c.store, err = repair.Open(ctx, repair.Config{
		Dir: n.cfg.DataDir, Self: n.self, Logger: n.log,
		FreeBytes: func() (uint64, error) {
			return uint64(max(n.space.Data.Sample().Spare(), 0)), nil
		},
		Unreplicated: len(admission.Members(&n.identity)) <= 1 || table != nil && table.Replicas == 1,
		LogStart:     func(id raftid.GroupID) uint64 { return n.wal.Group(id).Start().Index },
	}); err != nil {
		return err
	}
	n.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_quarantined_states", Help: "Damaged state engines that are kept until their replicas are rebuilt.",
	}, func() float64 { return float64(len(c.store.Record().Quarantined)) }))
	n.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_last_repair_timestamp_seconds", Help: "When this node last removed corrupt data; 0 if never.",
	}, func() float64 { return float64(max(c.store.Record().Repaired.Unix(), 0)) }))
	return nil
}

func (c *corruption) openChecker() {
	n := c.node
	c.checker = integrity.New(integrity.Config{
		Peers: n.peers, Host: n.host, Engine: n.engine, Order: n.oracle, Registry: n.registry, Logger: n.log,
		Log: func(id pdpb.RegionID) integrity.LogBounds {
			group, _ := n.raft.Status(id) // zero if the group does not run
			return integrity.LogBounds{Start: n.wal.Group(id).Start().Index, Last: group.Last}
		},
		Interval: n.cfg.CorruptCheckTime, CompactInterval: n.cfg.CompactHashCheckInterval(),
		RetryPause: n.cfg.ElectionTimeout(),
		Diverged:   c.onDiverged,
		Conflict:   func(d pdpb.Descriptor, evidence string) { c.raiseAlarm(0, d, evidence) }, // etcd's id for "no majority"
	})
}

// startChecks runs the checks that precede the first client, and starts the periodic ones. A store that had a diverged
// replica may have more, so it checks the others too.
func (c *corruption) startChecks(ctx context.Context) error {
	n := c.node
	if n.cfg.InitialCorruptCheck() || len(c.dropped) > 0 {
		n.log.Info("starting initial corruption check")
		c.checker.CheckLocal(ctx, slices.DeleteFunc(n.host.All(), func(r *host.Replica) bool {
			return !r.Initialized() || slices.Contains(c.dropped, r.ID())
		}))
		n.log.Info("finished initial corruption check")
	}
	if c.restart.Load() {
		return repair.ErrRestart
	}
	c.reportUnrepairable()
	n.tasks.Go(c.checker.Run)
	n.tasks.Go(c.checker.RunSuspects)
	n.tasks.Go(func(context.Context) { c.checker.RunMismatches(n.tasks.Context(), &c.mismatches) })
	return ctx.Err()
}

func (c *corruption) onDamaged(cause error) { c.stop(cause, c.store.MarkDamaged(cause)) }

func (c *corruption) onDiverged(regions []pdpb.Descriptor) {
	var err error
	for _, d := range regions {
		err = errors.Join(err, c.store.MarkDiverged(d.Span), c.node.host.Suspend(d.ID))
	}
	c.stop(fmt.Errorf("the replica of region %d %v differs from the majority", regions[0].ID, regions[0].Span), err)
}

// stop fails the node. It asks for a restart only if the repair was recorded.
func (c *corruption) stop(cause, recordErr error) {
	if recordErr != nil {
		c.node.fail(errors.Join(cause, recordErr))
		return
	}
	c.restart.Store(true)
	c.node.fail(fmt.Errorf("%w: %w", repair.ErrRestart, cause))
}

func (c *corruption) raiseAlarm(member raftid.StoreID, d pdpb.Descriptor, evidence string) {
	n := c.node
	if !(health.Node{Users: n.users}).Alarmed() {
		why := []zap.Field{zap.Uint64("region", uint64(d.ID)), zap.Stringer("range", d.Span), zap.String("evidence", evidence)}
		ctx, cancel := context.WithTimeout(n.tasks.Context(), n.requestTimeout())
		defer cancel()
		alarm := &pb.AlarmMember{MemberID: uint64(member), Alarm: pb.AlarmType_CORRUPT}
		if _, _, err := n.users.SetAlarm(ctx, alarm, true, why...); err != nil {
			n.log.Error("failed to raise CORRUPT alarm", append(why, zap.Error(err))...)
		}
	}
	n.health.SetCorrupt(d.ID, evidence)
}

func (c *corruption) reportUnrepairable() {
	for _, d := range c.store.Unrepairable {
		c.raiseAlarm(c.node.self, d, "its only copy fails a checksum")
	}
}

// onFailure turns damage that stops a postponed repair's engine into a restart. Every start would meet it again.
func (c *corruption) onFailure(err error) error {
	if c.store == nil || !c.store.Postponed() || !errors.Is(err, mvcc.ErrCorrupt) || errors.Is(err, repair.ErrRestart) {
		return err
	}
	if recordErr := c.store.MarkUnusable(); recordErr != nil {
		return errors.Join(err, recordErr)
	}
	c.restart.Store(true)
	return fmt.Errorf("%w: %w", repair.ErrRestart, err)
}

// followRepair completes a repair, and keeps the alarm raised while it cannot.
func (c *corruption) followRepair(context.Context) {
	n := c.node
	select {
	case <-n.store.Ready():
	case <-n.tasks.Context().Done():
		return
	}
	f := repair.Follower{Store: c.store, Peers: c.checker}
	for f.Pending() && task.Sleep(n.tasks.Context(), n.tuning.CollectEvery) == nil {
		c.reportUnrepairable()
		for _, d := range n.health.Report().Lost {
			c.raiseAlarm(0, d, "no replica has an intact copy")
		}
		step, err := f.Step(n.tasks.Context(), n.oracle.KnownRegions(), func(d *pdpb.Descriptor) bool {
			r := n.host.Served(d.ID)
			return r != nil && r.Descriptor().Span.Covers(d.Span) // the directory may predate a split
		})
		switch {
		case err != nil:
		case step.Restart:
			c.stop(errors.New("the postponed salvage can proceed"), nil)
			return
		case step.Stuck != nil:
			c.raiseAlarm(n.self, *step.Stuck, fmt.Sprintf("member %s cannot repair itself: %s", n.cfg.Name, step.Advice))
		case step.Disarm:
			err = c.disarm()
		}
		if err != nil && n.tasks.Context().Err() == nil {
			n.log.Error("failed to continue the repair; it will be retried", zap.Error(err))
		}
	}
}

func (c *corruption) disarm() error {
	n := c.node
	ctx, cancel := context.WithTimeout(n.tasks.Context(), n.requestTimeout())
	defer cancel()
	if _, _, err := n.users.SetAlarm(ctx, &pb.AlarmMember{MemberID: uint64(n.self), Alarm: pb.AlarmType_CORRUPT}, false); err != nil {
		return err
	}
	return c.store.SetAlarmed(false)
}
