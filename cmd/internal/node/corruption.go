package node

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

	"braid/cmd/internal/admission"
	"braid/cmd/internal/integrity"
	"braid/cmd/internal/repair"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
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
			return uint64(max(n.space.data.Sample().Spare(), 0)), nil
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
		Self: n.self, Host: n.regions.Host, Engine: n.engine, Order: n.oracle, Network: n.net, Registry: n.registry, Logger: n.log,
		Supported: func() bool { return n.table().Level > pdpb.LevelStatic },
		Interval:  n.cfg.CorruptCheckTime, CompactInterval: n.cfg.CompactHashCheckInterval(),
		RetryPause: time.Duration(n.cfg.ElectionMs) * time.Millisecond,
		Diverged:   c.onDiverged,
		Conflict:   func(d pdpb.Descriptor, evidence string) { c.raiseAlarm(0, d, evidence) }, // etcd's id for "no majority"
	})
	n.net.HandleCall(rpcid.Suspect, func(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		reply(nil, c.checker.ServeSuspect(payload))
	})
	n.net.HandleCall(rpcid.Digest, func(ctx context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		n.wg.Go(func() {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			defer context.AfterFunc(n.ctx, cancel)()
			reply(c.checker.ServeDigest(ctx, payload))
		})
	})
}

// startChecks runs the checks that precede the first client, and starts the periodic ones. A store that had a diverged
// replica may have more, so it checks the others too.
func (c *corruption) startChecks(ctx context.Context) error {
	n := c.node
	if n.cfg.InitialCorruptCheck() || len(c.dropped) > 0 {
		n.log.Info("starting initial corruption check")
		c.checker.CheckLocal(ctx, slices.DeleteFunc(n.regions.All(), func(r *host.Replica) bool {
			return !r.Initialized() || slices.Contains(c.dropped, r.ID())
		}))
		n.log.Info("finished initial corruption check")
	}
	if c.restart.Load() {
		return repair.ErrRestart
	}
	c.reportUnrepairable()
	n.wg.Go(func() { c.checker.Run(n.ctx) })
	n.wg.Go(func() { c.checker.RunSuspects(n.ctx) })
	n.wg.Go(func() { c.checker.RunMismatches(n.ctx, &c.mismatches) })
	return ctx.Err()
}

func (c *corruption) onDamaged(cause error) { c.stop(cause, c.store.MarkDamaged(cause)) }

func (c *corruption) onDiverged(regions []pdpb.Descriptor) {
	var err error
	for _, d := range regions {
		err = errors.Join(err, c.store.MarkDiverged(d.Span), c.node.regions.Suspend(d.ID))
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
	if !n.corruptAlarm() {
		why := []zap.Field{zap.Uint64("region", uint64(d.ID)), zap.Stringer("range", d.Span), zap.String("evidence", evidence)}
		ctx, cancel := context.WithTimeout(n.ctx, n.requestTimeout())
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

// followRepair keeps the alarm raised while a region has no intact copy, and deletes the quarantine once all have one.
func (c *corruption) followRepair() {
	n := c.node
	select {
	case <-n.regions.ready:
	case <-n.ctx.Done():
		return
	}
	intact := map[pdpb.RegionID]bool{}
	for len(c.store.Unrepairable)+len(c.store.Record().Quarantined) > 0 && pauseFor(n.ctx, n.tuning.collectEvery) == nil {
		c.reportUnrepairable()
		for _, d := range n.health.Report().Lost {
			c.raiseAlarm(0, d, "no replica has an intact copy")
		}
		if len(c.store.Unrepairable) > 0 || !c.quarantineRedundant(intact) {
			continue
		}
		if err := c.store.DeleteQuarantine(); err != nil {
			n.log.Error("failed to delete the quarantined state engine", zap.Error(err))
			return
		}
		n.log.Info("every region has an intact copy; deleted the quarantined state engine")
	}
}

// quarantineRedundant reports whether every local replica has state (Q4). If the quarantine occupies the space for
// that, copies on the peers suffice; intact remembers those that were verified.
func (c *corruption) quarantineRedundant(intact map[pdpb.RegionID]bool) bool {
	n := c.node
	regions := n.knownRegions()
	for _, d := range regions {
		if _, local := d.PeerOn(n.self); !local || intact[d.ID] || n.regions.Served(d.ID) != nil {
			continue
		}
		if !c.store.Record().LowSpace || !c.checker.PeersIntact(n.ctx, &d) {
			return false
		}
		intact[d.ID] = true
	}
	return len(regions) > 0
}
