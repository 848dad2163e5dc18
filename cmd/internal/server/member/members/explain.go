package members

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/server/admin"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

var (
	errNoScheduler  = fmt.Errorf("a single-group cluster has no scheduler; every member holds every key: %w", admin.ErrRefused)
	errNotScheduler = errors.New("the scheduler has not started on the leader of the placement group")
)

func (s *Service) singleGroup() bool {
	d := s.cfg.Oracle.Directory()
	return d != nil && d.Mode == pdpb.SingleGroup
}

// PauseScheduler stops or resumes the start of new operators, repairs included. The setting is replicated.
func (s *Service) PauseScheduler(ctx context.Context, pause bool) error {
	switch {
	case s.singleGroup():
		return errNoScheduler
	case pause:
		return s.submit(ctx, pdpb.Command{Kind: pdpb.PauseScheduler})
	}
	return s.submit(ctx, pdpb.Command{Kind: pdpb.ResumeScheduler})
}

// SchedulerStatus returns the operators, the stores' statistics and the hot spots.
func (s *Service) SchedulerStatus(ctx context.Context) (*adminpb.SchedulerStatusResponse, error) {
	return askScheduler(ctx, s, &schedulerStatusCall, &adminpb.SchedulerStatusRequest{})
}

// ExplainRegion says why the region that holds a key is where it is.
func (s *Service) ExplainRegion(ctx context.Context, key []byte) (*adminpb.ExplainRegionResponse, error) {
	return askScheduler(ctx, s, &explainRegionCall, &adminpb.ExplainRegionRequest{Key: key})
}

// HoldRegion asks the scheduler not to undo a manual leadership transfer. A failure is only logged, because
// transfers must work without the placement group.
func (s *Service) HoldRegion(ctx context.Context, region uint64) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	_, err := askScheduler(ctx, s, &holdRegionCall, &adminpb.HoldRegionRequest{Region: region})
	if err != nil && !errors.Is(err, errNoScheduler) {
		s.cfg.Logger.Warn("failed to tell the scheduler of a leadership transfer, which it may undo", zap.Uint64("region", region), zap.Error(err))
	}
}

// askScheduler calls the leader of the placement group, and outlasts an election.
func askScheduler[Req, Resp proto.Message](ctx context.Context, s *Service, m *peercall.Method[Req, Resp], req Req) (resp Resp, err error) {
	if s.singleGroup() {
		return resp, errNoScheduler
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for {
		if leader, _ := s.cfg.Oracle.Leader(); leader == 0 {
			err = errors.New("the placement group has no leader")
		} else if resp, callErr := m.Call(ctx, s.cfg.Peers, leader, req); callErr == nil {
			return resp, nil
		} else if err == nil || ctx.Err() == nil { // the deadline explains less than an earlier cause
			err = callErr
		}
		if task.Sleep(ctx, proposeRetry) != nil {
			return resp, fmt.Errorf("%v: %w", err, admin.ErrUnavailable)
		}
	}
}

func (s *Service) localHold(_ context.Context, req *adminpb.HoldRegionRequest) (*adminpb.HoldRegionResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, running := s.memory.Due(); !running {
		return nil, errNotScheduler
	}
	s.memory.Hold(raftid.GroupID(req.Region))
	return &adminpb.HoldRegionResponse{}, nil
}

func (s *Service) localExplain(_ context.Context, req *adminpb.ExplainRegionRequest) (*adminpb.ExplainRegionResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, running := s.memory.Due(); !running {
		return nil, errNotScheduler
	}
	d, _ := s.cfg.Oracle.Directory().Find(req.Key)
	x, ok := s.memory.Explain(d.ID)
	if !ok {
		return nil, fmt.Errorf("the scheduler has not seen region %d yet", d.ID)
	}
	resp := &adminpb.ExplainRegionResponse{
		Region: uint64(d.ID), StartKey: d.Span.Start, EndKey: d.Span.End, LeaderStore: uint64(x.Leader), Bytes: x.Bytes,
		Writes: x.Load.Writes, Reads: x.Load.Reads, Leases: x.Load.Leases, Reasons: x.Reasons,
	}
	for _, store := range d.Voters() {
		resp.VoterStores = append(resp.VoterStores, uint64(store))
	}
	for _, w := range s.waits {
		if w.Group == d.ID {
			resp.Reasons = append(resp.Reasons, "waiting: "+w.Reason)
		}
	}
	return resp, nil
}

func backlogProto(b placement.Backlog) *adminpb.Backlog {
	return &adminpb.Backlog{Copies: b.Copies, Bytes: b.Bytes}
}

func progressProto(p placement.Progress) *adminpb.CopyProgress {
	return &adminpb.CopyProgress{
		Left: backlogProto(p.Left), BytesCopied: p.Copied, BytesPerSecond: p.BytesPerSecond, SecondsLeft: p.TimeLeft.Seconds(), Balanced: p.Balanced,
		Nonvoting: uint64(p.Nonvoting), EmptyStores: uint64(p.EmptyStores), HeldBack: string(p.HeldBack),
	}
}

func utilizationProto(u *placement.Utilization) *adminpb.Utilization {
	if u == nil {
		return nil
	}
	return &adminpb.Utilization{Cpu: u.CPU, Disk: u.Disk, Link: u.Link, Worker: u.Worker, UnderPressure: u.UnderPressure}
}

func (s *Service) localStatus(context.Context, *adminpb.SchedulerStatusRequest) (*adminpb.SchedulerStatusResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	status, ok := s.memory.Status()
	if !ok {
		return nil, errNotScheduler
	}
	resp := &adminpb.SchedulerStatusResponse{OperatorsStarted: status.Started, Progress: progressProto(status.Progress)}
	waits, merging := placement.MainWaits(s.waits), map[raftid.GroupID]bool{}
	for _, w := range waits {
		resp.Waits = append(resp.Waits, &adminpb.Wait{Group: uint64(w.Group), Store: uint64(w.Store), Reason: w.Reason})
	}
	for _, id := range s.promoted {
		resp.PromotedStores = append(resp.PromotedStores, uint64(id))
	}
	now := s.now()
	add := func(o placement.Operator) {
		x := &adminpb.Operator{
			Kind: o.Kind.String(), Region: uint64(o.Group), FromStore: uint64(o.From), ToStore: uint64(o.To), RightRegion: uint64(o.Right),
			Reason: o.Reason, AgeSeconds: (now - o.Began).Seconds(), Result: o.Result,
		}
		if o.Result == "" {
			x.Waiting, merging[o.Group] = waits[o.Group].Reason, o.Kind == placement.MergeRegions
		}
		if o.Result == "" && o.HeldUp != "" { // the round's own reason alternates with each attempt
			x.Waiting = o.HeldUp
		}
		resp.Operators = append(resp.Operators, x)
	}
	for _, o := range status.Operators {
		add(o)
	}
	c := s.cfg.Oracle.Directory().Cluster
	if c != nil {
		resp.Paused, resp.RegionReplicas = c.Paused, uint32(c.Replicas)
		for _, m := range c.Merges {
			if !merging[m.Left] {
				add(placement.Operator{Kind: placement.MergeRegions, Group: m.Left, Right: m.Right, Reason: "requested", Began: now})
			}
		}
		for _, m := range c.Moves {
			add(placement.Operator{Kind: placement.MoveReplica, Group: m.Group, From: m.From, To: m.To, Reason: "requested", Began: now})
		}
	}
	for _, st := range status.Stores {
		resp.Stores = append(resp.Stores, &adminpb.StoreLoad{
			Id: uint64(st.ID), Zone: st.Zone, State: st.State, DiskShare: st.DiskShare, Bytes: st.Bytes, Leaders: st.Leaders,
			ReplicaLoad: st.ReplicaLoad, LeaderLoad: st.LeaderLoad, RefusesCopies: st.RefusesCopies, Incoming: incoming(c, st),
			ClientLoad: st.ClientLoad, Utilization: utilizationProto(st.Utilization),
		})
	}
	for _, h := range status.HotSpots {
		resp.HotSpots = append(resp.HotSpots, &adminpb.HotSpot{Region: uint64(h.Group), Reason: h.Reason, Key: h.Key, Load: h.Load})
	}
	return resp, nil
}

// incoming is nil for a member that has not started. No copy is planned for it yet, and zero would read as complete.
func incoming(c *pdpb.Cluster, st placement.StoreStatus) *adminpb.Backlog {
	if c != nil {
		if m, ok := c.Member(st.ID); ok && !m.Started {
			return nil
		}
	}
	return backlogProto(st.Incoming)
}
