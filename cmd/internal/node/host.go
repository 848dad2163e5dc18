package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/repair"
	"braid/cmd/internal/restore"
	"braid/cmd/internal/task"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/raftid"
	"braid/region"
	"braid/region/host"
)

// startExisting connects the host to the node and starts the replicas that the engine holds.
func (r *regions) startExisting() error {
	n := r.node
	groups := hostGroups{n.store, n}
	cfg := host.Config{
		Replica: region.Config{
			Store: n.self, Life: n.identity.Starts, Fatal: n.fail, Stalled: n.engine.Stalled, SharedFsyncActive: r.sharedFsync,
			Abort: r.abandon, Level: n.formatLevel, Limits: lockLimits(time.Duration(n.cfg.HeartbeatMs)*time.Millisecond, n.requestTimeout(), downAfter(n.cfg)),
			Orderer: r.orderer, Meta: r.meta, Recent: n.newKeyCache(), Tallies: region.NewTallies(region.TallyOptions{Bytes: n.memory.KeyCounts}),
		},
		Engine: hostEngine{n.engine, n.metrics, n.corruption.store}, Groups: groups, Logs: groups, Observe: n.observeReplica, Wake: r.wake, Logger: n.log,
		Preferred: r.preferredLeader,
		GC:        host.GCOptions{Grace: n.tuning.gcGrace, FloorWait: 10 * time.Second, Pacer: n.gcPacer},
	}
	cfg.Replica.Order, cfg.Subscriber = r.order, hostSubscriber{r.order}
	n.limitRegionMemory(&cfg.Replica.Limits)
	if l := n.tuning.limits; l != nil {
		cfg.Replica.Limits = *l
	}
	if n.restored != nil {
		cfg.Restored = &host.Restored{Revision: n.restored.Revision, Floor: n.restored.Floor}
	}
	return r.Start(cfg)
}

func (n *Node) observeReplica(h *host.Replica) host.Observer {
	o := host.WatchObserver(h, n.sources)
	if n.order != nil {
		n.recorded(h, &o)
	}
	n.leased(h, &o)
	o.Leader = n.leaderLog.Region()
	o.Mismatch = func(err error) {
		n.log.Error("large transaction does not match this replica; a replica of the region is corrupt", zap.Uint64("region", uint64(h.ID())), zap.Error(err))
		n.corruption.mismatches.Add(h.ID())
	}
	return o
}

func (r *regions) wake(t host.Task) {
	select {
	case r.wakeups[t] <- struct{}{}:
	default:
	}
}

// reconcileReplicas is Reconcile with errors that name the data directory.
func (r *regions) reconcileReplicas(list []pdpb.Descriptor) error {
	err := r.Reconcile(list)
	if lost, ok := errors.AsType[*host.LostStateError](err); ok {
		return fmt.Errorf("the state in %s is gone, and nobody else has region %d: bring it back as it was", filepath.Join(r.node.cfg.DataDir, restore.StateDir), lost.Region)
	}
	return err
}

// splitLoop starts the groups of replicas that splits create.
func (r *regions) splitLoop() {
	origin := time.Now()
	var again <-chan time.Time
	for {
		select {
		case <-r.node.tasks.Context().Done():
			return
		case <-r.wakeups[host.TaskStartChildren]:
		case <-again:
		}
		retry, err := r.StartChildren(time.Since(origin))
		if err != nil {
			r.node.fail(err)
			return
		}
		if retry > 0 {
			again = time.After(retry)
		}
	}
}

// collectLoop runs MVCC garbage collection and the periodic flush.
func (r *regions) collectLoop() {
	n := r.node
	tick := time.NewTicker(n.tuning.collectEvery)
	defer tick.Stop()
	origin := time.Now()
	lastFlush := origin
	for {
		select {
		case <-n.tasks.Context().Done():
			return
		case <-tick.C:
		case <-r.wakeups[host.TaskCollect]:
		}
		if n.outOfSpace() { // even preparing a collection holds spans; see gcPacer
			continue
		}
		limit := n.pins.Limit(n.tasks.Context(), n.oracle.Mark().Floor)
		began := time.Now()
		rev, st, err := r.Collect(n.tasks.Context(), limit, began.Sub(origin))
		if st.Visited > 0 {
			n.metrics.onGC(st, time.Since(began))
		}
		if errors.Is(err, engine.ErrNoRoom) {
			continue
		}
		if st.Visited > 0 {
			n.log.Info("finished scheduled compaction", zap.Int64("compact-revision", int64(rev)),
				zap.Duration("took", time.Since(began)), zap.Int64("removed-versions", st.Removed), zap.Int64("removed-bytes", st.Bytes))
		}
		if err != nil && n.tasks.Context().Err() == nil {
			n.log.Warn("MVCC GC was interrupted and will be retried", zap.Int64("compact-revision", int64(rev)), zap.Error(err))
		}
		if time.Since(lastFlush) > n.tuning.idleFlush {
			lastFlush = time.Now()
			if n.wal.Stats().SpannedBytes > int64(n.tuning.idleSegments)*n.segmentBytes() {
				if err := n.engine.Flush(); err != nil {
					n.log.Warn("failed to flush the state engine", zap.Error(err))
				}
			}
		}
	}
}

// gcPacer pauses after each chunk for as long as host.GCPause says. It ends the collection if the
// disk blocks the engine: further deletions would take the space that an LSM compaction needs, and then stop all writes.
// Waiting instead would keep the spans held, so a replica that moves away could not free its data.
func (n *Node) gcPacer(ctx context.Context) func() error {
	start := time.Now()
	began := start
	return func() error {
		took := time.Since(began)
		n.metrics.storage.CompactionChunkMillis.Observe(1000 * took.Seconds())
		err := task.Sleep(ctx, host.GCPause(took, time.Since(start), n.gcUrgent()))
		if err == nil && n.outOfSpace() {
			err = engine.ErrNoRoom
		}
		began = time.Now()
		return err
	}
}

// gcUrgent reports whether a client waits for MVCC GC, or a slow one could end in NOSPACE.
func (n *Node) gcUrgent() bool {
	quota := n.cfg.QuotaBytes
	return n.gcWaiters.Load() > 0 || n.space.data.Short() || quota > 0 && n.engine.LogicalBytes() > quota/2
}

// scrubbed waits until all local replicas are collected through rev, for a physical compaction. It does not wait
// for pinned revisions (C4).
func (r *regions) scrubbed(ctx context.Context, rev mvcc.Revision) error {
	return r.node.reclaiming(ctx, func(ctx context.Context) error { return r.awaitCollected(ctx, rev) })
}

func (r *regions) awaitCollected(ctx context.Context, rev mvcc.Revision) error {
	r.node.gcWaiters.Add(1)
	defer r.node.gcWaiters.Add(-1)
	if rev = r.node.pins.UrgentLimit(ctx, rev); ctx.Err() != nil {
		return ctx.Err()
	}
	for {
		done, changed := r.Expedite(rev)
		if done {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(100 * time.Millisecond): // the compaction's mark may not have arrived yet
		case <-ctx.Done():
			return ctx.Err()
		case <-r.node.tasks.Context().Done():
			return r.node.tasks.Context().Err()
		}
	}
}

// hostEngine implements host.Engine. It withholds damaged replicas while their repair is postponed (Q5).
type hostEngine struct {
	*engine.Engine
	metrics *metrics
	repair  *repair.Store
}

func (e hostEngine) Positions() (map[uint64][]byte, error) {
	positions, err := e.Engine.Positions()
	e.repair.HideWithheld(positions)
	return positions, err
}

func (e hostEngine) Drop(span mvcc.Span, groups ...uint64) (dropped bool, err error) {
	if e.repair.Withheld(span) {
		return false, nil // the salvage leaves it behind
	}
	return e.Engine.Drop(span, groups...)
}

func (e hostEngine) Pin() (region.PinnedState, error) { return e.Snapshot() }

func (e hostEngine) Import(group uint64, span mvcc.Span) (region.StateImport, error) {
	if e.repair.Withheld(span) {
		return nil, fmt.Errorf("%w to repair the damaged replica of %v", engine.ErrNoRoom, span)
	}
	i, err := e.NewImport(group, span)
	if err != nil {
		return nil, err
	}
	return timedImport{i, e.metrics.storage, time.Now()}, nil
}

// hostGroups implements host.Groups and host.Logs.
type hostGroups struct {
	*raftstore.Store
	n *Node
}

func (g hostGroups) AddGroup(cfg raftstore.GroupConfig) error {
	cfg.ElectionTicks, cfg.HeartbeatTicks = g.n.cfg.ElectionTicks(), 1
	cfg.Full, cfg.Logger = g.n.wal.Full, g.n.raftLogger(cfg.ID)
	return g.Store.AddGroup(cfg)
}

func (g hostGroups) Log(id raftid.GroupID) raftstore.LogStore { return g.n.wal.Group(id) }

func (g hostGroups) LoggedGroups() []raftid.GroupID { return g.n.wal.Groups() }

func (g hostGroups) Destroyed(id raftid.GroupID) []raftid.ReplicaID { return g.n.wal.Destroyed(id) }

// hostSubscriber implements host.Subscriber.
type hostSubscriber struct{ *order.Client }

func (s hostSubscriber) Register(r *host.Replica) { s.Client.Register(r.ID(), r) }
