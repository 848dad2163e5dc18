// Package online recovers regions that lost their quorum while the cluster runs. Package pd/recovery decides; this one
// makes the calls.
package online

import (
	"context"
	"errors"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/repair"
	"braid/cmd/internal/recovery/online/onlinepb"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/recovery"
	"braid/raftstore"
	"braid/region/host"
	"braid/router"
)

// A flush that outlasts the timeout goes on, so the next step finds it done.
var inspectCall = peercall.Method[pdpb.Recovery, pdpb.Inspection]{
	ID: rpcid.InspectSurvivors, Timeout: 2 * time.Second, Limit: &peercall.Limit{Name: "recovery", Max: 4},
	Request:  peercall.Binary(pdpb.AppendRecovery, (*pdpb.Dec).Recovery),
	Response: peercall.Binary(pdpb.AppendInspection, (*pdpb.Dec).Inspection),
}

// Config is what a Service needs from its node.
type Config struct {
	Peers  *peercall.Endpoint
	Oracle *oracle.Oracle
	Host   *host.Host
	Raft   *raftstore.Store
	Router *router.Router
	Repair *repair.Store
	// Delay is how long a recovered region waits before its first election.
	Delay  time.Duration
	Logger *zap.Logger
}

// Service implements onlinepb.RecoveryServer.
type Service struct {
	onlinepb.UnimplementedRecoveryServer
	cfg Config
}

// New also registers the handler for peers.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg}
	inspectCall.Handle(cfg.Peers, s.inspect)
	return s
}

// Register adds the service to the client port.
func (s *Service) Register(r grpc.ServiceRegistrar) { onlinepb.RegisterRecoveryServer(r, s) }

func (s *Service) inspect(_ context.Context, req pdpb.Recovery) (in pdpb.Inspection, err error) {
	for _, id := range req.Lost {
		if s.cfg.Peers.Alive(id) {
			in.Reaches = append(in.Reaches, id)
		}
	}
	regions, record := s.cfg.Oracle.Regions(), s.cfg.Repair.Record()
	for i := range regions {
		if d := &regions[i]; s.cfg.Repair.Withheld(d.Span) || len(record.Quarantined) > 0 && record.Lacks(d.Span) && s.cfg.Host.Served(d.ID) == nil {
			in.Quarantined = append(in.Quarantined, d.ID)
		}
	}
	in.Survivors, err = s.cfg.Host.Inspect(regions, req.Regions)
	in.Configs = recovery.Configs(in.Survivors, s.cfg.Raft.Status)
	return in, err
}

// Step implements onlinepb.RecoveryServer.
func (s *Service) Step(ctx context.Context, req *onlinepb.StepRequest) (*onlinepb.StepResponse, error) {
	resp, err := s.step(ctx, req)
	switch _, refused := errors.AsType[refusal](err); {
	case err == nil:
		return resp, nil
	case errors.Is(err, recovery.ErrWait):
		return &onlinepb.StepResponse{Waiting: strings.TrimPrefix(err.Error(), recovery.ErrWait.Error()+": "), DelayMs: s.cfg.Delay.Milliseconds()}, nil
	case errors.Is(err, pdpb.RefusedStale):
		return &onlinepb.StepResponse{Waiting: "the regions have changed"}, nil
	case refused, errors.As(err, new(pdpb.Refusal)):
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return nil, status.Error(codes.Unavailable, err.Error())
}

// refusal is an error of the planner.
type refusal struct{ error }

func (r refusal) Unwrap() error { return r.error }

func (s *Service) step(ctx context.Context, req *onlinepb.StepRequest) (*onlinepb.StepResponse, error) {
	plan, err := s.plan(ctx, req.Lost)
	if err != nil {
		return nil, err
	}
	resp := describe(plan)
	if dir := s.cfg.Oracle.Directory(); plan.Empty() && dir.Cluster != nil && mustRetire(dir.Cluster.LeaseRepair, dir.Settings) {
		resp.Waiting = "the leases from before the loss are being retired" // leases that are granted after the command stay
	}
	var accepted []recovery.Loss
	for _, r := range req.Accepted {
		accepted = append(accepted, recovery.Loss{Region: pdpb.RegionID(r.Id), Source: pdpb.Source(r.Source), First: mvcc.Revision(r.FirstLost), Newest: r.NewestItem})
	}
	cmd := plan.Command(accepted)
	if !req.Commit || cmd == nil || plan.Empty() {
		return resp, nil
	}
	if err := router.CheckPermit(ctx); err != nil {
		return nil, err
	}
	res, err := s.propose(ctx, cmd)
	if err != nil {
		return nil, err
	}
	resp.Committed = true
	s.cfg.Logger.Warn("replaced the regions without a quorum, and began to remove the lost members", zap.Stringers("lost", plan.Lost), zap.Int("regions", len(plan.Regions)))
	for _, r := range plan.Regions {
		if r.Source != pdpb.SourceComplete {
			resp.CompactRevision = int64(res.Cluster.LeaseRepair)
			s.cfg.Logger.Warn("recovery lost writes, as accepted", zap.Stringer("range", r.Span), zap.Stringer("source", r.Source),
				zap.Int64("first-revision", int64(r.First)), zap.Int64("last-revision", int64(r.Last)))
		}
	}
	return resp, nil
}

func (s *Service) plan(ctx context.Context, members []uint64) (*recovery.Plan, error) {
	dir, err := s.currentDirectory(ctx)
	if err != nil {
		return nil, err
	}
	var lost []raftid.StoreID
	for _, id := range members {
		lost = append(lost, raftid.StoreID(id))
	}
	round, err := recovery.NewRound(dir, lost)
	if err != nil {
		return nil, refusal{err}
	}
	inspections, failures := inspectCall.CallAll(ctx, s.cfg.Peers, s.cfg.Peers.LiveMembers(), round.Request())
	for id, err := range failures { // the planner says so if it needs that member
		s.cfg.Logger.Warn("failed to inspect a member for recovery", zap.Stringer("member", id), zap.Error(err))
	}
	read, err := round.Select(inspections)
	if err != nil {
		return nil, refusal{err}
	}
	res, err := s.propose(ctx, read)
	if err != nil {
		return nil, err
	}
	return round.Plan(res.Positions)
}

// currentDirectory includes what earlier steps have done, at whichever node.
func (s *Service) currentDirectory(ctx context.Context) (*order.Directory, error) {
	o := s.cfg.Oracle
	p, err := o.ReadPoint(ctx)
	for err == nil {
		if _, current := o.RegionsThrough(p.Cut); current || !o.MultiGroup() {
			return o.Directory(), nil
		}
		o.WantMark(p.Cut)
		err = task.Sleep(ctx, 10*time.Millisecond)
	}
	return nil, err
}

func (s *Service) propose(ctx context.Context, cmd *pdpb.Command) (order.EventResult, error) {
	res, err := s.cfg.Oracle.Propose(ctx, order.Event{Kind: order.EventCluster, Command: cmd})
	if err == nil {
		err = res.Err()
	}
	return res, err
}

func describe(plan *recovery.Plan) *onlinepb.StepResponse {
	resp := &onlinepb.StepResponse{}
	for _, id := range plan.Remove {
		resp.Remove = append(resp.Remove, uint64(id))
	}
	for _, id := range plan.Unheard {
		resp.Unheard = append(resp.Unheard, uint64(id))
	}
	for _, r := range plan.Regions {
		resp.Regions = append(resp.Regions, &onlinepb.Region{
			Id: uint64(r.Region), StartKey: r.Span.Start, EndKey: r.Span.End, Source: onlinepb.Source(r.Source), Store: uint64(r.Store),
			FirstLost: int64(r.First), LastLost: int64(r.Last), NewestItem: r.Newest,
		})
	}
	return resp
}
