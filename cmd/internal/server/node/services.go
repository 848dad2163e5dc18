package node

import (
	"cmp"
	"context"
	"errors"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity"
	"braid/cmd/internal/corruption/repair"
	"braid/cmd/internal/recovery/online"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/server/admin"
	"braid/cmd/internal/server/diagnose/health"
	"braid/cmd/internal/server/diagnose/survey"
	"braid/cmd/internal/server/diagnose/zones"
	"braid/cmd/internal/server/limit"
	"braid/cmd/internal/server/member/peering"
	"braid/cmd/internal/server/store"
	"braid/cmd/internal/server/usage"
	"braid/gateway"
	"braid/internal/budget"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/transport"
	"braid/region/host"
)

// openServices creates the components between storage and the gateway, each after those that it uses. Only callbacks
// point to later ones, and none fires before startServices.
func (n *Node) openServices(dial transport.Config) error {
	if n.tuning.observe != nil {
		o, err := n.tuning.observe(observedParts{Config: n.cfg, Self: n.self, Mode: n.initialMode(), Engine: n.engine, Host: n.host, Fail: n.fail})
		if err != nil {
			return err
		}
		n.observer = o
	}
	if err := n.openNetwork(dial); err != nil {
		return err
	}
	n.raft = raftstore.NewStore(raftstore.StoreConfig{
		Transport: n.net, TickInterval: n.cfg.HeartbeatInterval(),
		OnFatal: n.fail, Logger: n.log, SnapshotRate: n.cfg.RegionSnapshotRate,
		MailboxBytes: int(n.memory.Queue / 2), RetainedBytes: 2 * uint64(n.space.WAL.Status().BufferBytes()),
	})
	n.pins = newPins(n.peers, n.tuning.pinTTL, n.log)
	if err := n.openOracle(); err != nil {
		return err
	}
	err := n.repair.OpenLedger(n.engine, n.identity.Starts)
	if err != nil {
		return err
	}
	n.openStore()
	n.openWatches()
	if err := n.openUsers(); err != nil {
		return err
	}
	n.router = n.newRouter()
	permitScan := func(ctx context.Context, prefix []byte) (*gateway.Scan, error) {
		return n.gateway.PermitScan(ctx, prefix)
	}
	n.usage = usage.New(usage.Config{
		Peers: n.peers, NameOf: n.peering.NameOf, ReadPoint: n.oracle.ReadPoint, Regions: n.oracle.Regions, Sizes: n.engine.Sizes, Patience: n.requestTimeout(),
		Replica:    func(id pdpb.RegionID) (usage.Replica, bool) { r := n.host.Served(id); return r, r != nil },
		PermitScan: permitScan,
		Budget:     n.background,
	})
	n.openLeases()
	n.openMembership()
	n.admin = admin.NewServer(admin.Config{
		ClusterID: n.cluster, Peers: n.peers, Oracle: n.oracle, Store: n.store, Sizer: n.engine, Placement: n.membership,
		ZoneOf: func(id raftid.StoreID) string { return n.zones.Zone(id) },
		NameOf: n.peering.NameOf, IsLastChoice: n.net.IsLastChoice, Compared: n.repair.Ledger.Compared, RequestTimeout: n.requestTimeout(), Logger: n.log,
	})
	n.recovery = online.New(online.Config{
		Peers: n.peers, Oracle: n.oracle, Host: n.host, Raft: n.raft, Router: n.router, Repair: n.repair.Store, Logger: n.log,
		Delay: leaseOptions(n.cfg.ElectionTimeout()).RecoveryDelay(),
	})
	n.openStandby()
	n.limits = limit.New(limit.Config{
		Peers: n.peers, NameOf: n.peering.NameOf, Leader: n.oracle.Leader, Writable: n.standby.Writable, Revision: n.current,
		Range: n.router.Range, Permit: n.router.CheckPermit, Scan: n.usage.Scan, TimeToLive: n.leases.TimeToLive, RequestTimeout: n.requestTimeout(), Logger: n.log,
		Gate: func() limit.Gate { return backlog(n) }, PermitScan: permitScan,
	})
	n.openDiagnostics()
	n.superviseRepair()
	return nil
}

// startServices starts the Raft groups and then the background work.
func (n *Node) startServices() error {
	if err := n.peering.Attach(n.net, peeringPlacement{n.oracle, n.store.Ready()}); err != nil {
		return err
	}
	if err := n.oracle.Start(); err != nil {
		return err
	}
	if err := n.store.Start(); err != nil {
		return err
	}
	n.survey.Start()
	for _, run := range []func(context.Context){
		n.clock, n.logLeaders, n.oracle.Run, n.membership.Run, n.peering.Run, n.sources.Run, n.store.Run, n.repair.Run, n.zones.Run, n.recovery.Run,
		n.standby.Run,
	} {
		n.tasks.Go(run)
	}
	if n.observer != nil {
		n.tasks.Go(func(ctx context.Context) { n.observer.Run(ctx, n.oracle, n.store) })
	}
	return nil
}

// closeServices stops what openServices has created. Requests end first, then the Raft groups, and last what the
// replicas report to.
func (n *Node) closeServices(context.Context) (err error) {
	n.tasks.Close()
	if n.users != nil {
		err = n.users.Close()
	}
	if n.store != nil {
		n.store.Close()
	}
	if n.oracle != nil {
		n.oracle.Close()
	}
	if n.raft != nil {
		n.raft.Close()
		n.host.Stop()
	}
	if n.net != nil {
		n.net.Close()
	}
	if n.leases != nil {
		n.leases.Close()
	}
	if n.observer != nil {
		err = errors.Join(err, n.observer.Close())
	}
	if n.watches != nil {
		n.watches.Close()
	}
	return err
}

func (n *Node) openOracle() (err error) {
	cfg := oracle.Config{
		Self: n.self, Starts: n.identity.Starts, InitialMode: n.initialMode(), Bootstrap: n.bootstrap(), InitialPD: peering.InitialPD(&n.identity), Table: n.table,
		Network: n.net, Raft: n.raft, WAL: n.wal, Host: n.host, Pins: n.pins,
		ElectionTicks: n.cfg.ElectionTicks(), DownAfter: downAfter(n.cfg), RequestTimeout: n.requestTimeout(),
		Pacing: n.metrics.pdPacing(), Metrics: n.metrics.pd(), OnReadPoint: n.metrics.onReadPoint, Fail: n.fail, Logger: n.log,
		OnDirectory: func() {
			n.standby.DirectoryChanged()
			n.store.DirectoryChanged()
			n.peering.Wake()
			n.sources.DirectoryChanged()
			task.Wake(n.replan)
		},
		OnMark: func() {
			n.watches.Poke()
			n.sources.OrderAdvanced()
		},
		OnMultiGroup: func() { n.leases.SetOneByOne(n.observer != nil) },
	}
	if n.restored != nil {
		cfg.MinTerm = n.restored.Term
	}
	if n.observer != nil {
		n.observer.ObservePD(&cfg)
	}
	n.oracle, err = oracle.New(cfg)
	return err
}

func (n *Node) openStore() {
	cfg := store.Config{
		Name: n.cfg.Name, DataDir: n.cfg.DataDir, Zone: n.cfg.Zone, ClusterID: n.cluster, Starts: n.identity.Starts,
		Colocate: n.cfg.RegionLeaders == config.LeadersTogether, QuotaBytes: n.cfg.QuotaBytes, Memory: n.memory, CPUs: n.cpus,
		Tick: n.cfg.HeartbeatInterval(), ElectionTicks: n.cfg.ElectionTicks(), DownAfter: downAfter(n.cfg), RequestTimeout: n.requestTimeout(),
		StatsInterval: n.tuning.scheduler.Interval, Rest: n.tuning.scheduler.Rest, Tuning: n.tuning.Tuning, RecoveryDelay: leaseOptions(n.cfg.ElectionTimeout()).RecoveryDelay(),
		LastChoice: n.cfg.LastChoice, History: n.identity.History,
		Host: n.host, Oracle: n.oracle, Raft: n.raft, WAL: n.wal, Engine: n.engine, Space: n.space, Stalls: n.disk,
		Network: n.net, Peers: n.peers, Pins: n.pins, Repair: n.repair.Store, Copies: n.repair.Ledger,
		CaughtUp:  func() bool { return n.health.CaughtUp() },
		DiskMeter: &n.diskMeter, Budget: n.background,
		Deferred: func() map[uint64]int64 { return backlog(n).TakeDeferred() },
		Served:   func() gateway.Served { return gatewayTotals(n) },
		Observe:  n.observeReplica, Fail: n.fail, Metrics: n.metrics.storage, Registry: n.registry, Logger: n.log,
	}
	if n.identity.Joining {
		cfg.SplitKeys = n.cfg.SplitKeys
	}
	if n.restored != nil {
		cfg.Restored = &host.Restored{Revision: n.restored.Revision, Floor: n.restored.Floor, Term: n.restored.Term}
	}
	n.store = store.New(cfg)
	n.metrics.watchEngine(n.engine)
	warnOfSmallCache(n.log, n.memory.BlockCache, n.engine.LiveKeys())
}

func (n *Node) observeReplica(h *host.Replica) host.Observer {
	o := host.WatchObserver(h, n.sources)
	if n.observer != nil {
		n.observer.ObserveReplica(h, &o)
	}
	leaseFeed{n.leases, n.engine, n.standby, n.fail}.observe(h, &o)
	o.Leader = n.leaderLog.Region()
	o.Emptied = n.engine.Counts().Recheck
	o.Mismatch = func(err error) {
		n.log.Error("large transaction does not match this replica; comparing the replicas and rebuilding the stored key counts",
			zap.Uint64("region", uint64(h.ID())), zap.Error(err))
		n.engine.Counts().Rebuild()
		n.repair.Mismatches.Add(h.ID())
	}
	return o
}

func (n *Node) openDiagnostics() {
	n.health = health.New(health.Config{
		Peers: n.peers, Local: health.Node{Self: n.self, Oracle: n.oracle, Store: n.store, Host: n.host, Users: n.users, Table: n.table, Network: n.net},
		Limits: cmp.Or(n.tuning.health, health.DefaultLimits(n.cfg.ElectionTimeout())), Registry: n.registry, Logger: n.log, Stopping: n.net.LocalIsStopping,
	})
	n.gate = survey.NewGate(survey.GateConfig{
		Joining: n.identity.Joining, InitialMode: n.initialMode(), ElectionTimeout: n.cfg.ElectionTimeout(),
		Oracle: n.oracle, Store: n.store, Raft: n.raft, WAL: n.wal,
	})
	n.zones = zones.NewTracker(zones.Config{Zone: n.cfg.Zone, Expected: n.cfg.ExpectZone, Peers: n.peers, Placement: n.oracle, Logger: n.log})
	n.net.OnUp(n.zones.PeerChanged)
	n.net.OnDown(n.zones.PeerChanged)
	certificates := certificatesOf(n)
	n.registry.MustRegister(n.zones, certificates)
	n.survey = survey.New(survey.Config{
		ClusterID: n.cluster, Flags: n.cfg, Peers: n.peers, Network: n.net, Oracle: n.oracle, Store: n.store, Raft: n.raft, Host: n.host,
		WAL: n.wal, Engine: n.engine, Space: n.space, Stalls: n.disk, Audit: &n.auditLoss, Watches: n.watches, Leases: n.leases, Users: n.users,
		Health: n.health, Logger: n.log, Serving: n.serving.Load, Revision: n.current, Scheduler: n.membership.SchedulerStatus,
		Standby: n.standby.Report, Zones: n.zones, Usage: n.usage, Limits: n.limits, Requests: &n.latency, CPUs: n.cpus, CPUUsed: n.tuning.CPUUsed, MemoryBudget: n.memory.Bytes,
		Generation: n.peering.Generation(), Rivals: reportRivals(n.peering), Certificates: certificates, Registry: n.registry,
		Differences: func() []integrity.Difference { return n.repair.Checker().Differences() },
		Memory: func() budget.Stats {
			if !n.serving.Load() { // the gateway may not exist yet
				return budget.Stats{}
			}
			return n.gateway.ResponseMemory()
		},
		Overload: func() gateway.Overload { return backlog(n).Overload() },
	})
}

func backlog(n *Node) gateway.Backlog {
	if !n.serving.Load() { // the gateway may not exist yet
		return gateway.Backlog{}
	}
	return n.gateway.Backlog()
}

func gatewayTotals(n *Node) gateway.Served {
	if !n.serving.Load() {
		return gateway.Served{}
	}
	return n.gateway.Served()
}

func (n *Node) superviseRepair() {
	n.repair.Attach(repair.Node{
		Name: n.cfg.Name, InitialCheck: n.cfg.InitialCorruptCheck(), StepEvery: n.tuning.CollectEvery, RequestTimeout: n.requestTimeout(),
		Ready: n.store.Ready(), Regions: n.oracle.KnownRegions, Alarms: n.users, Health: n.health,
		Checks: integrity.Config{
			Peers: n.peers, Host: n.host, Engine: n.engine, Budget: n.background, Order: n.oracle, Registry: n.registry, Logger: n.log,
			Interval: n.cfg.CorruptCheckTime, CompactInterval: n.cfg.CompactHashCheckInterval(), RetryPause: n.cfg.ElectionTimeout(),
			Log: func(id pdpb.RegionID) integrity.LogBounds {
				group, _ := n.raft.Status(id) // zero if the group does not run
				return integrity.LogBounds{Start: n.wal.Group(id).Start().Index, Last: group.Last}
			},
		},
	})
}
