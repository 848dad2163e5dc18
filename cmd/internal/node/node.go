// Package node assembles one node of a cluster from top to bottom: the state engine and the log,
// the raft groups of its store, its member of the placement group, the replicas of its regions,
// the way to other nodes, and the gateway that clients talk to.
//
// It is wiring: what is decided is decided in the packages it puts together. What it owns are the
// listeners, the goroutines that bring the time, flush, collect garbage and create replicas, and
// the order in which everything starts and stops.
//
// The life of a node: the ports are bound, the data directory is checked, the log and the engine recover, the groups
// that were here start again; the peer listener opens; once the cluster's directory is known the
// replicas that belong here and are missing are created; the node registers itself, and that
// answer (given by a quorum of pd) is when the gateway begins to serve, once the leaders of the
// regions here are known. A node that stops hands over what it leads before anything else.
package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/internal/admin"
	"braid/cmd/internal/admission"
	"braid/cmd/internal/config"
	"braid/cmd/internal/datadir"
	"braid/cmd/internal/diskwatch"
	"braid/cmd/internal/doctor/doctorpb"
	"braid/cmd/internal/health"
	"braid/cmd/internal/leaderlog"
	"braid/cmd/internal/members"
	"braid/cmd/internal/orderlog"
	"braid/cmd/internal/peercall"
	"braid/cmd/internal/peering"
	"braid/cmd/internal/repair"
	"braid/cmd/internal/resources"
	"braid/cmd/internal/restore"
	"braid/cmd/internal/statuspage"
	"braid/cmd/internal/survey"
	"braid/cmd/internal/task"
	"braid/gateway"
	"braid/gateway/auth"
	"braid/leasesvc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/raftid"
	"braid/raftstore/transport"
	"braid/raftstore/wal"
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
	restored *restore.Restored // nil if the data directory was not
	registry *prometheus.Registry
	memory   resources.Plan
	cpus     float64

	engine   *engine.Engine
	wal      *wal.Log
	space    space
	disk     *diskwatch.Monitor
	net      *transport.Transport
	peers    *peercall.Endpoint
	store    *raftstore.Store
	pacer    raftstore.SnapshotPacer
	oracle   *oracle
	settings *settings
	users    *auth.Store
	regions  *regions
	stores   *stores
	pins     *pin.Service
	gateway  *gateway.Server
	watches  *watchsvc.Hub
	sources  *remote.Service    // feeds watches
	order    *orderlog.Recorder // nil unless a test asked for the record
	leases   *leasesvc.Service
	router   atomic.Pointer[router.Router] // nil while starting

	membership *members.Service
	replan     chan struct{} // tells membership of a new directory

	health     *health.Monitor
	corruption corruption
	leaderLog  *leaderlog.Log

	metrics *metrics
	pages   pages
	survey  *survey.Service
	serving atomic.Bool // gateway is open

	loggedUsers loggedUsers // as of this start

	identity datadir.Identity // as of this start; peering has the current one
	peering  *peering.Agent
	refusals refusals

	tasks   *task.Group
	fatal   chan error // holds at most one
	closers []func(ctx context.Context) error

	gcWaiters atomic.Int64 // requests that wait for MVCC GC
}

const (
	clientTick = 100 * time.Millisecond // of pd's client: as rare as its timeouts allow, for idle nodes
	memberTick = 500 * time.Millisecond // of pd's member: idle marks
)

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
	return cfg.Validate()
}

// StartNotify is Start, and calls bound once the ports are bound and the data directory is locked.
func StartNotify(ctx context.Context, cfg *config.Config, bound func()) (*Node, error) {
	t := defaultTuning()
	t.onBound = bound
	return start(ctx, cfg, t)
}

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
		cfg: cfg, tuning: t, log: cfg.Log(), tasks: task.NewGroup(),
		registry: prometheus.NewRegistry(), fatal: make(chan error, 1), replan: make(chan struct{}, 1),
	}
	n.planResources()
	if err := n.start(ctx); err != nil {
		if n.corruption.restart.Load() && !errors.Is(err, repair.ErrRestart) {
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

// Admin is what the admin service shows and does.
func (n *Node) Admin() admin.Backend { return &adminBackend{n} }

// fail takes the first error that the node cannot survive.
func (n *Node) fail(err error) {
	err = n.corruption.onFailure(err)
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
	cfg := n.cfg
	// Ports first: one that is in use should cost neither a recovery nor a first start's directory.
	clients, peers, pages, err := n.listenAllPorts()
	if err != nil {
		return err
	}
	n.servePorts(clients, pages)
	lock, err := datadir.Lock(cfg.DataDir)
	if err != nil {
		return err
	}
	n.onClose(func(context.Context) error { return lock.Close() })
	if n.tuning.onBound != nil {
		n.tuning.onBound()
	}
	if err := n.recoverDataDir(ctx); err != nil {
		return err
	}
	startup, err := n.openIdentity(ctx)
	if err != nil {
		return err
	}
	datadir.Restrict(cfg.DataDir, n.log)
	if err := os.RemoveAll(n.snapshotDir()); err != nil {
		return fmt.Errorf("cannot remove unfinished snapshots: %w", err)
	}
	n.metrics = newMetrics(n)
	n.leaderLog = leaderlog.New(n.log, n.nameOrID)
	n.settings = &settings{Node: n}
	n.regions = newRegions(n) // before the engine, whose flushes it is told of
	if err := n.openStorage(ctx); err != nil {
		return err
	}
	n.watchDisk()
	if err := n.openPeering(ctx, startup); err != nil {
		return err
	}
	n.openWatches()
	if cfg.CommittedOrder {
		if err := n.openOrderLog(); err != nil {
			return err
		}
	}
	n.openLeases()
	if err := n.openNetwork(startup.Dial); err != nil {
		return err
	}
	n.store = raftstore.NewStore(raftstore.StoreConfig{
		Transport: n.net, TickInterval: time.Duration(cfg.HeartbeatMs) * time.Millisecond,
		OnFatal: n.fail, Logger: n.log, SnapshotRate: cfg.RegionSnapshotRate, SnapshotPacer: &n.pacer,
		MailboxBytes: int(n.memory.Queue / 2), RetainedBytes: 2 * uint64(n.space.wal.Status().BufferBytes()),
	})
	// Closed in reverse: the groups stop first, then nobody but us touches their replicas.
	n.onClose(func(context.Context) error { n.regions.Stop(); return nil })
	n.onClose(func(context.Context) error { n.store.Close(); return nil })
	n.loggedUsers = readLoggedUsers(n.wal, n.initialMode())
	if err := n.startGroups(); err != nil {
		return err
	}
	n.stores = newStores(n)
	n.stores.register()
	n.pins = newPins(n.peers, n.tuning.pinTTL, n.log)
	if err := n.openUsers(); err != nil {
		return err
	}
	n.registerAdmin()
	n.openMembership()
	n.openHealth()
	n.corruption.openChecker()
	n.metrics.registerStore()
	n.onClose(func(context.Context) error { n.tasks.Close(); return nil })
	n.startSurvey()
	n.guardSpace()
	n.shareDiskStatus()
	n.tasks.Go(func(context.Context) { n.clock() })
	n.tasks.Go(func(context.Context) { n.logLeaders() })
	n.tasks.Go(func(context.Context) { n.oracle.awaitConversion() })
	n.tasks.Go(n.membership.Run)
	n.tasks.Go(n.peering.Run)
	n.tasks.Go(n.sources.Run)
	n.tasks.Go(func(context.Context) { n.regions.reconcileLoop() })
	n.tasks.Go(func(context.Context) { n.regions.policyLoop() })
	n.tasks.Go(func(context.Context) { n.regions.splitLoop() })
	n.tasks.Go(func(context.Context) { n.regions.collectLoop() })
	n.tasks.Go(func(context.Context) { n.regions.discardLoop() })
	n.tasks.Go(func(context.Context) { n.regions.orphanLoop() })
	n.tasks.Go(func(context.Context) { n.regions.flushLoop() })
	n.tasks.Go(func(context.Context) { n.corruption.followRepair() })
	if n.order != nil {
		n.tasks.Go(func(context.Context) { n.order.Run(n.tasks.Context(), n.completeThrough) })
	}
	n.servePeers(peers)
	r := n.newRouter()
	if err := n.startGateway(r); err != nil {
		return err
	}
	if err := n.join(ctx); err != nil {
		return err
	}
	n.raiseNewCluster(ctx)
	if err := n.awaitPromotion(ctx); err != nil {
		return err
	}
	n.awaitLeaders(ctx)
	if err := n.corruption.startChecks(ctx); err != nil {
		return err
	}
	n.tasks.Go(n.health.Run)
	n.onClose(func(context.Context) error { n.logWrites(); return nil })
	if err := n.serveClients(r); err != nil {
		return err
	}
	n.onClose(func(ctx context.Context) error { leavePeers(ctx, n.net, n.tuning.handOverMax, n.log); return nil })
	n.onClose(func(ctx context.Context) error { n.handOver(ctx); return nil }) // last, so first
	return nil
}

// openStorage recovers the log and the state engine.
func (n *Node) openStorage(ctx context.Context) error {
	if err := n.openSpace(); err != nil {
		return err
	}
	began := time.Now()
	logFS := n.tuning.logFS
	if n.cfg.UnsafeNoFsync {
		logFS = wal.NoSync(logFS)
	}
	log, err := wal.Open(filepath.Join(n.cfg.DataDir, "wal"), wal.Options{
		OnFatal: func(err error) { n.fail(fmt.Errorf("the log cannot be written: %w", err)) },
		OnSync:  n.onWALSync, OnWrite: n.metrics.onWALWrite, Logger: n.log, FS: logFS,
		SegmentBytes: n.segmentBytes(), FirstSegmentBytes: firstSegmentBytes, AwaitSpace: n.space.wal.Await,
		CacheBytes: n.logCacheBytes(), QueueBytesMax: n.memory.Queue,
	})
	if err != nil {
		return fmt.Errorf("cannot open the log: %w", err)
	}
	n.wal = log
	n.onClose(func(context.Context) error { return log.Close() })
	if err := n.openRepair(ctx); err != nil {
		return err
	}
	eng, err := engine.Open(engine.Options{
		Dir: filepath.Join(n.cfg.DataDir, restore.StateDir), Logger: n.log,
		MemTableBytes: min(n.memTableBytes(), n.space.unflushedBytesMax()), Space: n.space.data,
		TableBytesMax: n.space.data.Status().TableBytes(), FS: n.tuning.stateFS,
		CacheBytes: n.memory.BlockCache, OnCommit: n.metrics.onCommit,
		OnCorrupt: n.corruption.onDamaged, TolerateCorruption: n.corruption.store.Damaged(),
		OnFlush: func() { n.regions.Flushed() },
		OnFatal: func(err error) { n.fail(fmt.Errorf("the state engine failed: %w", err)) },
	})
	if err != nil {
		return fmt.Errorf("cannot open the state engine: %w", err)
	}
	n.engine = eng
	n.onClose(func(context.Context) error { return eng.Close() })
	if n.corruption.dropped, err = n.corruption.store.DropDiverged(eng); err != nil {
		return err
	}
	n.log.Info("recovered Raft groups from the WAL", zap.Int("groups", len(log.Groups())), zap.Duration("took", time.Since(began)))
	return nil
}

func (n *Node) raftLogger(group raftid.GroupID) raft.Logger {
	return raftstore.RaftLogger(n.log, group)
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
func (n *Node) clock() {
	origin := time.Now()
	raftTick := time.Duration(n.cfg.HeartbeatMs) * time.Millisecond
	step := min(raftTick, clientTick)
	tick := time.NewTicker(step)
	defer tick.Stop()
	var lastRaft, lastClient time.Duration
	for {
		select {
		case <-n.tasks.Context().Done():
			return
		case <-tick.C:
		}
		now := time.Since(origin)
		if now-lastClient >= clientTick-step/2 {
			lastClient = now
			n.oracle.Tick(now)
			n.leases.Tick()
			n.disk.Poll()
		}
		if now-lastRaft >= raftTick-step/2 {
			lastRaft = now
			n.regions.Tick()
		}
	}
}

// requestTimeout bounds a unary request: etcd's rule.
func (n *Node) requestTimeout() time.Duration {
	if n.tuning.requestTimeout > 0 {
		return n.tuning.requestTimeout
	}
	return 5*time.Second + 2*time.Duration(n.cfg.ElectionMs)*time.Millisecond
}

func (n *Node) newRouter() *router.Router {
	return router.New(watchedOracle{n.oracle, n.watches}, n.stores, router.Options{
		RequestTimeout: n.requestTimeout(), LocalWait: n.tuning.localWait, PageBytes: n.memory.Page, Scrubbed: n.regions.scrubbed,
		Level: n.formatLevel, BulkKeys: n.tuning.bulkKeys, BulkBytes: n.tuning.bulkBytes,
		Space: n.claimClient(),
	})
}

// startGateway takes over the connections. Until serveClients, they get only diagnostics.
func (n *Node) startGateway(r *router.Router) error {
	cfg, timeout, began := n.cfg, n.requestTimeout(), time.Now()
	traced, err := n.startTracing()
	if err != nil {
		return err
	}
	gw, err := gateway.New(gateway.Config{
		Auth: n.users, KV: r, Leases: n.leases, Cluster: &clusterView{n}, Membership: n.membership, Logger: n.log, Registry: n.registry, Storage: n.metrics.storage,
		ExtensiveMetrics: cfg.Metrics == "extensive", MaxRequestBytes: int(cfg.MaxRequestBytes), MaxTxnOps: int(cfg.MaxTxnOps),
		MaxConcurrentStreams: cfg.MaxConcurrentStreams, RequestTimeout: timeout,
		MaxInFlight: n.memory.Requests, MaxInFlightBytes: n.memory.Writes, Memory: n.gatewayMemory(),
		ServerOptions: append(keepaliveOptions(cfg), traced...), Pprof: cfg.EnablePprof, HostWhitelist: cfg.HostWhitelist, CORS: cfg.CORS,
		DisableJSON: cfg.DisableJSON, ClientCertAuth: cfg.ClientTLS.ClientCertAuth, WarnDuration: cfg.WarnUnaryRequest,
		Watches: n.watches, ProgressNotifyInterval: cfg.WatchProgressNotifyInterval, ElectionTimeout: time.Duration(cfg.ElectionMs) * time.Millisecond,
		SnapshotDir: n.snapshotDir(), SnapshotSpace: n.snapshotSpace, ExportLocal: n.exportLocal, DiskHealth: n.disk.Err,
		PasswordMethods: []string{doctorpb.Doctor_Examine_FullMethodName}, StatusPage: statuspage.New(n.survey),
		LocalMethods: admin.LocalMethods(),
		Front:        n.pages.front, Starting: func() error { return n.checkDiagnosable(time.Since(began)) },
		Register: func(s grpc.ServiceRegistrar) {
			admin.Register(s, n.Admin())
			doctorpb.RegisterDoctorServer(s, n.survey)
			n.backupServer(r).Register(s)
		},
	})
	if err != nil {
		return err
	}
	n.gateway = gw
	n.onClose(n.stopGateway)
	n.onClose(n.pages.stop) // what the pages show is there as long as they are
	return nil
}

func (n *Node) stopGateway(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, drainMax)
	defer cancel()
	n.gateway.Stop(ctx)
	return nil
}

// serveClients opens the gateway.
func (n *Node) serveClients(r *router.Router) error {
	n.router.Store(r)
	if p, err := n.cfg.AutoCompaction(); err != nil {
		return err
	} else if p.Enabled() {
		n.tasks.Go(func(context.Context) { n.compactLoop(p) })
	}
	n.serving.Store(true)
	n.gateway.Open()
	n.onClose(n.stopGateway) // again, so that it stops before what has started since
	n.onClose(n.pages.stop)
	return nil
}
