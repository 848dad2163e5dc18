package store

import (
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/gateway"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region"
	"braid/region/host"
)

func (s *Store) hostConfig() host.Config {
	c := s.cfg
	groups, queue := hostGroups{c.Raft, c}, int(c.Memory.Queue)
	limits := LockLimits(c.Tick, c.RequestTimeout, c.DownAfter)
	limits.QueueBytesMax, limits.InflightBytesMax, limits.WindowBytesMax = queue, queue, queue/2
	if c.Limits != nil {
		limits = *c.Limits
	}
	cfg := host.Config{
		Replica: region.Config{
			Store: c.Peers.Self, Life: c.Starts, Fatal: c.Fail, Stalled: c.Engine.Stalled, Limits: limits,
			Recent: newKeyCache(c.Memory.KeyCache), Tallies: region.NewTallies(region.TallyOptions{Bytes: c.Memory.KeyCounts}),
			ShortOfCPU: s.Leaders.Standing.shortOfCPU.Load,
			ReadAhead:  func(a *region.ReadAhead) { s.server.Pool.ReadAhead(a) },
		},
		Engine: hostEngine{c.Engine, c.Metrics, c.Repair, c.Copies}, Groups: groups, Logs: groups, Subscriber: hostSubscriber{c.Oracle.Client},
		Observe: c.Observe, Wake: s.wake, Preferred: s.Leaders.preferred, Restored: c.Restored, RecoveryDelay: c.RecoveryDelay, Logger: c.Logger,
		GC: host.GCOptions{Grace: c.GCGrace, FloorWait: 10 * time.Second, Pacer: s.GC.Pacer, Pins: c.Pins},
	}
	c.Oracle.ConfigureReplica(&cfg.Replica)
	return cfg
}

// newKeyCache also keeps Go GC rare on a node with little other live heap. Each cycle halves the stacks
// of idle goroutines, which their next request doubles again.
func newKeyCache(bytes int64) *region.Recent {
	const entryBytes = 64
	return region.NewRecent(int(bytes / entryBytes))
}

// lockTime is how long what is granted to a coordinator is kept for it.
func lockTime(request time.Duration) time.Duration { return request + time.Second }

// LockLimits are the times of locks in ticks: seconds, however long a tick is. A lock lasts for longer
// than a request may wait, and a long attempt renews it (T10). Where
// its coordinator has gone it ends at once.
// The waits for a lock and for a decision grow with down, the time that a store may be silent.
func LockLimits(tick, request, down time.Duration) region.Limits {
	ticks := func(d time.Duration) int { return max(1, int(d/tick)) }
	return region.Limits{
		LockTicksMax: ticks(lockTime(request)), LockWaitTicksMax: ticks(4*time.Second + down),
		AbortTicks: ticks(2 * down), StandBackTicks: ticks(300 * time.Millisecond),
		SplitWaitTicks: ticks(500 * time.Millisecond), HoldTicks: min(ticks(3*time.Second), region.DefaultLimits.HoldTicks),
	}
}

// hostEngine implements host.Engine. It withholds damaged replicas while their repair is postponed (Q5).
type hostEngine struct {
	*engine.Engine
	metrics *gateway.StorageMetrics
	repair  Repair
	copies  Copies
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
	return timedImport{recordedImport{i, span, e.copies}, e.metrics, time.Now()}, nil
}

// recordedImport marks an incoming snapshot as a copy.
type recordedImport struct {
	region.StateImport
	span   mvcc.Span
	copies Copies
}

func (i recordedImport) Install(position []byte) error {
	return i.copies.Install(i.span, func() error { return i.StateImport.Install(position) })
}

// timedImport measures an incoming snapshot.
type timedImport struct {
	region.StateImport
	metrics *gateway.StorageMetrics
	began   time.Time
}

func (i timedImport) Install(position []byte) error {
	i.metrics.SnapshotsInstalling.Inc()
	defer i.metrics.SnapshotsInstalling.Dec()
	defer prometheus.NewTimer(i.metrics.SnapshotInstall).ObserveDuration()
	err := i.StateImport.Install(position)
	i.metrics.SnapshotReceive.Observe(time.Since(i.began).Seconds())
	return err
}

// hostGroups implements host.Groups and host.Logs.
type hostGroups struct {
	*raftstore.Store
	cfg *Config
}

func (g hostGroups) AddGroup(cfg raftstore.GroupConfig) error {
	cfg.ElectionTicks, cfg.HeartbeatTicks = g.cfg.ElectionTicks, 1
	cfg.Full, cfg.Logger = g.cfg.WAL.Full, raftstore.RaftLogger(g.cfg.Logger, cfg.ID)
	cfg.StateBytes = func() uint64 { return g.regionBytes(cfg.ID) }
	return g.Store.AddGroup(cfg)
}

// regionBytes returns zero if the size is unknown, since it only decides the order of copies.
func (g hostGroups) regionBytes(id raftid.GroupID) uint64 {
	regions := g.cfg.Oracle.Regions()
	i := slices.IndexFunc(regions, func(d pdpb.Descriptor) bool { return d.ID == id })
	if i < 0 {
		return 0
	}
	bytes, err := g.cfg.Engine.SpanBytes(regions[i].Span)
	if err != nil {
		g.cfg.Logger.Warn("failed to estimate the size of a region", zap.Uint64("region", uint64(id)), zap.Error(err))
	}
	return bytes
}

func (g hostGroups) Log(id raftid.GroupID) raftstore.LogStore { return g.cfg.WAL.Group(id) }

func (g hostGroups) LoggedGroups() []raftid.GroupID { return g.cfg.WAL.Groups() }

func (g hostGroups) Destroyed(id raftid.GroupID) []raftid.ReplicaID { return g.cfg.WAL.Destroyed(id) }

// hostSubscriber implements host.Subscriber.
type hostSubscriber struct{ *order.Client }

func (s hostSubscriber) Register(r *host.Replica) { s.Client.Register(r.ID(), r) }
