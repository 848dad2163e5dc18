// Package node assembles one node of a cluster. It only wires: it owns the listeners, the clock, and the order in
// which the components start and stop.
//
// A node binds its ports, checks its data directory, and recovers the WAL and the engine. It then creates all
// components, starts the stored Raft groups, and opens the peer listener. It serves clients once a quorum of PD has
// registered it and its replicas know their leaders. A stopping node transfers leadership before anything else.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/dirhandle"
	"braid/cmd/internal/base/disk/diskwatch"
	"braid/cmd/internal/base/resources"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/repair"
	"braid/cmd/internal/recovery/online"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/server/admin"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/health"
	"braid/cmd/internal/server/diagnose/latency"
	"braid/cmd/internal/server/diagnose/leaderlog"
	"braid/cmd/internal/server/diagnose/lognames"
	"braid/cmd/internal/server/diagnose/survey"
	"braid/cmd/internal/server/diagnose/zones"
	"braid/cmd/internal/server/fencehold"
	"braid/cmd/internal/server/limit"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/member/members"
	"braid/cmd/internal/server/member/peering"
	"braid/cmd/internal/server/standby"
	"braid/cmd/internal/server/store"
	"braid/cmd/internal/server/usage"
	"braid/gateway"
	"braid/gateway/auth"
	"braid/internal/background"
	"braid/internal/raftid"
	"braid/leasesvc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/transport"
	"braid/raftstore/wal"
	"braid/region/host"
	"braid/region/pin"
	"braid/router"
	"braid/watchsvc"
	"braid/watchsvc/remote"
)

// Node is a running node. Start returns one; Stop ends it.
type Node struct {
	cfg      *config.Config
	tuning   tuning
	log      *zap.Logger
	self     raftid.StoreID
	cluster  uint64            // the cluster's id; hashing it anew for each answer's header would show in profiles
	restored *datadir.Restored // nil if the data directory was not
	registry *survey.Registry
	memory   resources.Plan
	cpus     func() float64

	engine     *engine.Engine
	wal        *wal.Log
	space      *store.Space
	dataDir    *dirhandle.Dir
	disk       *diskwatch.Monitor
	net        *transport.Transport
	peers      *peercall.Endpoint
	raft       *raftstore.Store
	background *background.Budget
	diskMeter  store.DiskMeter
	oracle     *oracle.Oracle
	users      *auth.Store
	holds      *fencehold.Holds
	host       *host.Host
	store      *store.Store
	pins       *pin.Service
	gateway    *gateway.Server
	watches    *watchsvc.Hub
	sources    *remote.Service // feeds watches
	observer   orderObserver   // nil outside tests
	leases     *leasesvc.Service
	router     *router.Router

	admin      *admin.Server
	usage      *usage.Service
	limits     *limit.Service
	membership *members.Service
	recovery   *online.Service
	standby    *standby.Service
	replan     chan struct{} // tells membership of a new directory

	health    *health.Monitor
	repair    repair.Supervisor
	leaderLog *leaderlog.Log
	logNames  lognames.Names

	metrics *metrics
	pages   pages
	survey  *survey.Service
	gate    *survey.Gate
	zones   *zones.Tracker
	latency latency.Counter
	serving atomic.Bool // gateway is open

	auditLoss config.AuditLoss

	identity datadir.Identity // as of this start; peering has the current one
	peering  *peering.Agent
	refusals refusals
	// lastIndex is what Status showed when this run, or else the previous one, stopped serving.
	lastIndex uint64

	tasks   *task.Group
	fatal   chan error  // holds at most one
	failed  atomic.Bool // the run does not end as planned
	closers []func(ctx context.Context) error
}

// quorumPatience is how long a node waits for a quorum before it says so.
const quorumPatience = time.Second

// Start brings a node up and returns when it serves clients. It waits for a quorum, as long as
// ctx lasts.
func Start(ctx context.Context, cfg *config.Config) (*Node, error) {
	return start(ctx, cfg, defaultTuning())
}

// Validate checks the configuration. The initial cluster is ignored once the data directory lists the members (N4).
func Validate(cfg *config.Config) error {
	if mayListMembers(cfg.DataDir) {
		return cfg.ValidateRestart()
	}
	err := cfg.Validate()
	if errors.Is(err, config.ErrUnresolved) {
		return cfg.ValidateRestart() // the start waits for the name, and checks the rest then
	}
	return err
}

// StartNotify is Start, and calls bound once the ports are bound and the data directory is locked.
func StartNotify(ctx context.Context, cfg *config.Config, bound func()) (*Node, error) {
	t := defaultTuning()
	t.onBound = bound
	return start(ctx, cfg, t)
}

// repairStartsMax bounds the attempts of a start that keeps finding corruption.
const repairStartsMax = 4

// start begins again if it finds corruption, which the next attempt repairs.
func start(ctx context.Context, cfg *config.Config, t tuning) (*Node, error) {
	for attempt := 1; ; attempt++ {
		n, err := startOnce(ctx, cfg, t)
		if !errors.Is(err, repair.ErrRestart) || ctx.Err() != nil {
			return n, err
		}
		if attempt == repairStartsMax {
			return nil, fmt.Errorf("the data is still corrupt after %d starts: %v", attempt, err)
		}
		t.onBound = nil
	}
}

func startOnce(ctx context.Context, cfg *config.Config, t tuning) (*Node, error) {
	n := &Node{
		cfg: cfg, tuning: t, tasks: task.NewGroup(),
		registry: survey.NewRegistry(doctor.Series()), fatal: make(chan error, 1), replan: make(chan struct{}, 1),
	}
	n.log = n.logNames.Wrap(cfg.Log())
	n.planResources()
	if err := n.start(ctx); err != nil {
		if n.repair.Restarting() && !errors.Is(err, repair.ErrRestart) {
			err = fmt.Errorf("%w: %w", repair.ErrRestart, err)
		}
		sctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		return nil, errors.Join(err, n.Stop(sctx))
	}
	return n, nil
}

// Done delivers the error that made the node stop working. The process must end then.
func (n *Node) Done() <-chan error { return n.fatal }

// fail takes the first error that the node cannot survive.
func (n *Node) fail(err error) {
	n.failed.Store(true)
	err = n.repair.Failure(err)
	if errors.Is(err, raftstore.ErrLogRegressed) {
		err = fmt.Errorf("%w (%w)", &admission.LostDataError{Member: n.self, OldCopy: true}, err)
	}
	select {
	case n.fatal <- err:
		if !errors.Is(err, admission.ErrRemoved) {
			n.log.Error("fatal error; stopping node", zap.Error(err))
		}
	default:
	}
}

func (n *Node) onClose(f func(ctx context.Context) error) { n.closers = append(n.closers, f) }

// Stop ends everything that Start started, in reverse order, and waits for it.
func (n *Node) Stop(ctx context.Context) error {
	var errs []error
	for i := len(n.closers) - 1; i >= 0; i-- {
		errs = append(errs, n.closers[i](ctx))
	}
	n.closers = nil
	return errors.Join(errs...)
}

func (n *Node) start(ctx context.Context) error {
	// Ports first: one that is in use should cost neither a recovery nor a first start's directory.
	ports := &ports{cfg: n.cfg, limits: n.tuning.connections}
	n.onClose(ports.close)
	if err := ports.open(n.registry); err != nil {
		return err
	}
	n.servePorts(ports.clients, ports.metrics)
	startup, err := n.openDataDir(ctx, ports)
	if err != nil {
		return err
	}
	n.metrics = newMetrics(n.registry)
	n.registry.MustRegister(n.cfg.LogMetric())
	n.leaderLog = leaderlog.New(n.log, n.nameOrID)
	n.host = host.New() // before the engine, whose flushes it is told of
	if err := n.openStorage(ctx); err != nil {
		return err
	}
	if err := n.openPeering(startup); err != nil {
		return err
	}
	n.onClose(n.closeServices)
	if err := n.openServices(startup.Dial); err != nil {
		return err
	}
	if err := n.startServices(); err != nil {
		return err
	}
	n.lastIndex = cmp.Or(n.lastIndex, n.health.StoredIndex())
	n.servePeers(ports.peers)
	if err := n.startGateway(); err != nil {
		return err
	}
	if err := n.join(ctx); err != nil {
		return err
	}
	if err := n.standby.CheckFlags(); err != nil {
		return err
	}
	if err := n.awaitPromotion(ctx); err != nil {
		return err
	}
	if err := n.awaitLeaders(ctx); err != nil {
		return err
	}
	if err := n.awaitRaise(ctx); err != nil {
		return err
	}
	if err := n.repair.StartChecks(ctx); err != nil {
		return err
	}
	n.health.HoldIndex(n.lastIndex)
	n.tasks.Go(n.health.Run)
	n.onClose(func(context.Context) error {
		n.lastIndex, _ = (&clusterView{n: n}).StatusIndexes()
		n.store.LogWrites()
		return nil
	})
	if err := n.serveClients(); err != nil {
		return err
	}
	n.onClose(func(ctx context.Context) error { // last, so first
		n.store.Leaders.TransferAll(ctx, n.tuning.handOverMax)
		leavePeers(ctx, n.net, !n.failed.Load() || n.table().IsRemoved(n.self), n.tuning.handOverMax, n.log)
		return nil
	})
	return nil
}

// initialMode is the mode that the cluster was created in. The oracle knows the current one.
func (n *Node) initialMode() pdpb.Mode {
	if n.identity.Mode == pdpb.SingleGroup.String() {
		return pdpb.SingleGroup
	}
	return pdpb.MultiGroup
}

// clock brings the time to everything that has no clock of its own. It ticks as often as the
// shorter of the two intervals needs; a tick that comes a little early counts.
func (n *Node) clock(ctx context.Context) {
	origin := time.Now()
	raftTick := n.cfg.HeartbeatInterval()
	step := min(raftTick, oracle.TickInterval)
	tick := time.NewTicker(step)
	defer tick.Stop()
	var lastRaft, lastClient time.Duration
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		now := time.Since(origin)
		if now-lastClient >= oracle.TickInterval-step/2 {
			lastClient = now
			n.oracle.Tick(now)
			n.leases.Tick()
			n.disk.Poll()
		}
		if now-lastRaft >= raftTick-step/2 {
			lastRaft = now
			n.host.Tick()
		}
	}
}

// requestTimeout bounds a unary request: etcd's rule.
func (n *Node) requestTimeout() time.Duration {
	if n.tuning.requestTimeout > 0 {
		return n.tuning.requestTimeout
	}
	return 5*time.Second + 2*n.cfg.ElectionTimeout()
}
