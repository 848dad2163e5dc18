package node

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/base/autocompact"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/admin"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/statuspage"
	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/roles"
	"braid/cmd/internal/server/roles/rolespb"
	"braid/cmd/internal/server/usage"
	"braid/cmd/internal/server/usage/usagepb"
	"braid/gateway"
	"braid/region/regionpb"
	"braid/router"
)

// drainMax bounds how long a stopping node waits for its requests. Without a quorum they would last until they time out.
const drainMax = 2 * time.Second

func (n *Node) newRouter() *router.Router {
	return router.New(watchedOracle{n.oracle, n.watches}, n.store.Client, router.Options{
		RequestTimeout: n.requestTimeout(), LocalWait: n.tuning.localWait, PageBytes: n.memory.Page, Scrubbed: n.store.GC.Scrubbed,
		BulkKeys: n.tuning.bulkKeys, BulkBytes: n.tuning.bulkBytes,
		Space: n.store.Disk.Claims(n.users), HoldFence: n.holds.Hold,
		GetScheduler: n.tuning.getScheduler,
		OnSharedRead: func(gets int) { n.metrics.sharedGets.Observe(float64(gets)) },
		HashProgress: func(versions int64) { n.log.Info("hash in progress", zap.Int64("hashed-versions", versions)) },
	})
}

// startGateway takes over the connections. Until serveClients, they get only diagnostics.
func (n *Node) startGateway() error {
	cfg, timeout, began := n.cfg, n.requestTimeout(), time.Now()
	traced, err := n.startTracing()
	if err != nil {
		return err
	}
	audit, err := cfg.OpenAuditLog(&n.auditLoss, n.registry, n.onClose)
	if err != nil {
		return err
	}
	n.registry.MustRegister(n.admin.SizeMetrics())
	view := &clusterView{n.store.Disk, n}
	replicas := func() int { return n.oracle.Directory().RegionReplicas() }
	settings := gateway.Config{
		Services: gateway.Services{
			KV: n.router, Leases: n.leases, Watches: n.watches, Auth: n.users, Cluster: view, Membership: n.membership,
			Disk: n.store.Disk, Health: view, Guard: n.standby, Limiter: n.limits,
			AwaitCollected: n.store.GC.AwaitCurrent, ExportLocal: n.exportLocal, DiskHealth: n.disk.Err,
		},
		Logger: n.log, Registry: n.registry.All, Storage: n.metrics.storage,
		ExtensiveMetrics: cfg.Metrics == "extensive", MaxRequestBytes: int(cfg.MaxRequestBytes), MaxTxnOps: int(cfg.MaxTxnOps),
		MaxConcurrentStreams: cfg.MaxConcurrentStreams, RequestTimeout: timeout,
		MaxInFlight: n.memory.Requests, MaxInFlightBytes: n.memory.Writes, Memory: n.gatewayMemory(),
		ServerOptions: append(keepaliveOptions(cfg), traced...), Pprof: cfg.EnablePprof, Cmdline: config.RedactArgs(os.Args), HostWhitelist: cfg.HostWhitelist, CORS: cfg.CORS,
		AdvertisedURLs: urlStrings(slices.Concat(cfg.AdvertiseClientURLs, cfg.InitialAdvertisePeerURLs)),
		DisableJSON:    cfg.DisableJSON, ClientCertAuth: cfg.ClientTLS.ClientCertAuth, WarnDuration: cfg.WarnUnaryRequest,
		ProgressNotifyInterval: cfg.WatchProgressNotifyInterval, ElectionTimeout: cfg.ElectionTimeout(),
		SnapshotDir: func() string { return scratchDir(n.dataDir, n.cfg) }, SnapshotSpace: n.space.SnapshotBytesMax, DataLost: n.disk.Lost(),
		RegionReplicas: replicas, Background: n.background,
		LiveBytes: n.usage.LiveBytes, StoredBytes: n.store.Disk.StoredByAll,
		PasswordMethods: []string{doctorpb.Doctor_Examine_FullMethodName}, StatusPage: statuspage.New(n.peers.Self, n.survey, n.usage, n.limits), ConfirmedPages: []string{usage.PagePath},
		LocalMethods: append(admin.LocalMethods(), standbypb.Standby_Status_FullMethodName), ObserveKV: n.latency.Observe, ObserveKey: n.usage.Observe,
		RoleMethods: roles.Methods(), PrefixMethods: []string{usagepb.Usage_Measure_FullMethodName, limitpb.Limits_List_FullMethodName},
		Units: n.usage,
		KeyedMetrics: gateway.KeyedMetrics{
			ForRoot: n.limits.Metrics(!cfg.MetricsOmitTenants), ForAnyone: n.limits.Metrics(cfg.MetricsShowTenants),
			NeedTLS: cfg.ClientTLS.ClientCertAuth || cfg.ClientTLS.TrustedCAFile != "",
		},
		Audit: audit, Front: n.pages.front, Starting: func() error { return n.gate.Check(time.Since(began)) },
		Register: func(s grpc.ServiceRegistrar) {
			adminpb.RegisterAdminServer(s, n.admin)
			doctorpb.RegisterDoctorServer(s, n.survey)
			limitpb.RegisterLimitsServer(s, n.limits)
			usagepb.RegisterUsageServer(s, n.usage)
			rolespb.RegisterRolesServer(s, &roles.Server{Users: n.users, SetEnabled: func(ctx context.Context, enabled bool) error {
				return n.gateway.SetRolesEnabled(ctx, enabled)
			}})
			backups := &backup.Server{ClusterID: n.cluster, Source: n.router, Auth: n.users.Settings, Regions: n.oracle.Regions,
				Replicas: replicas, Deletions: gateway.Deletions(n.watches, n.users), Budget: n.background, Logger: n.log}
			backups.Register(s)
			n.recovery.Register(s)
			n.repair.Checker().Register(s, n.admin.RegionLeader)
			n.standby.Register(s)
		},
	}
	if n.tuning.adjustGateway != nil {
		n.tuning.adjustGateway(&settings)
	}
	gw, err := gateway.New(settings)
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
func (n *Node) serveClients() error {
	if err := n.users.CopyTokens(n.tasks.Context(), tokenPeers{peers: n.peers}.list); err != nil {
		n.log.Info("failed to copy auth tokens from some members; idle clients may have to log in again", zap.Error(err))
	}
	if p, err := n.cfg.AutoCompaction(); err != nil {
		return err
	} else if p.Enabled() {
		n.tasks.Go(autocompact.Runner{
			Policy: p, Logger: n.log,
			Sample: func() (int64, bool) {
				leader, _ := n.oracle.Leader()
				return int64(n.oracle.Mark().Rev), leader == n.self && n.standby.Writable()
			},
			Compact: func(ctx context.Context, rev int64) error {
				if _, err := n.router.Compact(ctx, &pb.CompactionRequest{Revision: rev}); !errors.Is(err, regionpb.ErrorOf(regionpb.Compacted)) {
					return err
				}
				return nil
			},
		}.Run)
	}
	n.tasks.Go(n.limits.Run)
	n.serving.Store(true)
	n.gateway.Open()
	n.onClose(n.stopGateway) // again, so that it stops before what has started since
	n.onClose(n.pages.stop)
	return nil
}
