// Package survey collects what the doctor and the status page show.
//
// A node does the work on request: it observes itself for a moment and asks its peers to do the same. Concurrent
// requests share one observation. In the background, it only reads counters once per Period.
package survey

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/diskwatch"
	"braid/cmd/internal/base/trust"
	"braid/cmd/internal/corruption/integrity"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/health"
	"braid/cmd/internal/server/diagnose/latency"
	"braid/cmd/internal/server/diagnose/zones"
	"braid/cmd/internal/server/limit"
	"braid/cmd/internal/server/store"
	"braid/cmd/internal/server/usage"
	"braid/gateway"
	"braid/gateway/auth"
	"braid/internal/budget"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/leasesvc"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/transport"
	"braid/raftstore/wal"
	"braid/region/host"
	"braid/watchsvc"
)

const (
	// Observation is how long a node observes itself.
	Observation = doctor.Observation
	// responseTimeout is how much longer a node may take to respond.
	responseTimeout = 3 * time.Second
)

var (
	diagnosticLimit = &peercall.Limit{Name: "diagnostic", Max: 64}

	nodeReportCall = peercall.Method[*doctorpb.ExamineRequest, *doctorpb.NodeReport]{
		ID: rpcid.NodeReport, Timeout: Observation + responseTimeout, Limit: diagnosticLimit,
		Request: peercall.Proto[doctorpb.ExamineRequest](), Response: peercall.Proto[doctorpb.NodeReport](),
	}
	loadHistoryCall = peercall.Method[*doctorpb.HistoryRequest, *doctorpb.History]{
		ID: rpcid.LoadHistory, Timeout: responseTimeout, Limit: diagnosticLimit,
		Request: peercall.Proto[doctorpb.HistoryRequest](), Response: peercall.Proto[doctorpb.History](),
	}
)

// Config is what a Service reports on.
type Config struct {
	ClusterID uint64
	Flags     *config.Config
	Peers     *peercall.Endpoint
	Network   *transport.Transport
	Oracle    *oracle.Oracle
	Store     *store.Store
	Raft      *raftstore.Store
	Host      *host.Host
	WAL       *wal.Log
	Engine    *engine.Engine
	Space     *store.Space
	Stalls    *diskwatch.Monitor
	Audit     *config.AuditLoss
	Watches   *watchsvc.Hub
	Leases    *leasesvc.Service
	Users     *auth.Store
	Health    *health.Monitor
	Zones     *zones.Tracker
	Requests  *latency.Counter
	Usage     *usage.Service
	Limits    *limit.Service
	Registry  *Registry
	Logger    *zap.Logger

	Certificates trust.Certificates
	Differences  func() []integrity.Difference

	// What the process may use, and the CPU time that it has used.
	CPUs         func() float64
	MemoryBudget int64
	CPUUsed      func() time.Duration

	// Serving reports whether the node serves clients, and Memory what their responses take.
	Serving   func() bool
	Memory    func() budget.Stats
	Overload  func() gateway.Overload
	Revision  func() mvcc.Revision
	Standby   func() *standbypb.StatusResponse
	Scheduler func(context.Context) (*adminpb.SchedulerStatusResponse, error)

	// Generation names the node's history. Rivals finds nodes with another, within an Observation.
	Generation string
	Rivals     func(context.Context) []*doctorpb.Rival
}

// Service is safe for concurrent use.
type Service struct {
	doctorpb.UnimplementedDoctorServer
	cfg      Config
	recorder recorder
	sizes    sizeCache // owned by the running observation

	mu      sync.Mutex
	running *observation
	usage   *measurement
}

// New registers the handlers for peers.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg}
	nodeReportCall.Handle(cfg.Peers, s.report)
	loadHistoryCall.Handle(cfg.Peers, func(_ context.Context, req *doctorpb.HistoryRequest) (*doctorpb.History, error) {
		return s.recorder.history(req)
	})
	return s
}

// Start records load until the node stops. It must precede the first request.
func (s *Service) Start() {
	s.recorder.add(time.Now(), s.counters(), nil, nil)
	s.cfg.Peers.Tasks.Go(s.record)
}

// Examine implements doctorpb.DoctorServer. A member that fails to report has an error in its place.
func (s *Service) Examine(ctx context.Context, req *doctorpb.ExamineRequest) (*doctorpb.Survey, error) {
	deadline := time.Now().Add(Observation + responseTimeout)
	enabled, fence := s.cfg.Users.Enabled() // first, because the node may catch up during the observation
	reports, errs := nodeReportCall.CallAll(ctx, s.cfg.Peers, s.cfg.Peers.Members(), req)
	failures := map[raftid.StoreID]string{}
	for id, err := range errs {
		failures[id] = strings.ToValidUTF8(fmt.Sprintf("peer request: %v", err), "?")
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if len(reports) == 0 { // every member would seem to be down
		return nil, fmt.Errorf("failed to examine any node: %s", failures[s.cfg.Peers.Self])
	}
	if missedAuthEnable(enabled, fence, reports) {
		return nil, errors.New("authentication is enabled, but this node's copy of the users is outdated; try again, or ask another member")
	}
	for id, r := range reports {
		s.cfg.Zones.Note(id, r.Zone)
	}
	survey := s.layout() // now, so that it is as new as the reports
	for _, m := range survey.Members {
		m.Report, m.Error = reports[raftid.StoreID(m.Id)], failures[raftid.StoreID(m.Id)]
	}
	if doctor.LacksSpace(survey) {
		survey.Usage, survey.UsageError = s.recentUsage(deadline)
	}
	return survey, nil
}

// missedAuthEnable reports whether the local settings admit everybody while newer ones enable authentication.
func missedAuthEnable(enabled bool, fence pdpb.Fence, reports map[raftid.StoreID]*doctorpb.NodeReport) bool {
	for _, r := range reports {
		if !enabled && pdpb.Fence(r.AuthFence) > fence {
			return true
		}
	}
	return false
}

func (s *Service) layout() *doctorpb.Survey {
	table, dir := s.cfg.Peers.Table(), s.cfg.Oracle.Directory()
	if dir == nil {
		dir = &order.Directory{}
	}
	survey := &doctorpb.Survey{ClusterId: s.cfg.ClusterID, Generation: s.cfg.Generation, DirectoryVersion: dir.Version, SingleGroup: dir.Mode == pdpb.SingleGroup}
	pdVoters, regionVoters := zones.Voters(dir)
	survey.ClusterVersion, survey.PdVoters, survey.RegionVoters = uint32(table.Level), uint32(pdVoters), uint32(regionVoters)
	if !survey.SingleGroup {
		survey.Pd = group(s.cfg.Oracle.PDGroup())
	}
	for i := range dir.Regions {
		survey.Regions = append(survey.Regions, group(&dir.Regions[i]))
	}
	for _, m := range table.Members {
		// At level 1, only the directory has the members' client URLs.
		if i := slices.IndexFunc(dir.Stores, func(s pdpb.Store) bool { return s.ID == m.ID }); i >= 0 {
			m.Store = dir.Stores[i]
		}
		state := m.Status()
		if len(m.ClientURLs) == 0 {
			state = "unstarted"
		}
		survey.Members = append(survey.Members, &doctorpb.Member{Id: uint64(m.ID), Name: m.Name, State: state, ClientUrls: m.ClientURLs, PeerUrls: m.PeerURLs, Zone: s.cfg.Zones.Zone(m.ID)})
	}
	return survey
}

func group(d *pdpb.Descriptor) *doctorpb.Group {
	g := &doctorpb.Group{Id: uint64(d.ID), StartKey: d.Span.Start, EndKey: d.Span.End}
	for _, p := range d.Peers {
		g.Peers = append(g.Peers, &adminpb.Peer{Store: uint64(p.Store), Role: adminpb.Peer_Role(p.Role)})
	}
	return g
}

// History returns the past load of each member that responds.
func (s *Service) History(ctx context.Context, req *doctorpb.HistoryRequest) []*doctorpb.History {
	histories, _ := loadHistoryCall.CallAll(ctx, s.cfg.Peers, s.cfg.Peers.LiveMembers(), req) // Examine reports the failures
	return slices.Collect(maps.Values(histories))
}
