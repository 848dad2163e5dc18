package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// PDStatus describes PD as this node knows it.
func (s *Server) PDStatus(context.Context, *adminpb.PDStatusRequest) (*adminpb.PDStatusResponse, error) {
	return s.pdStatus(), nil
}

func (s *Server) pdStatus() *adminpb.PDStatusResponse {
	o := s.cfg.Oracle
	leader, term := o.Leader()
	mark := o.Mark()
	pd := &adminpb.PDStatusResponse{
		ClusterId: s.cfg.ClusterID, Mode: pdpb.SingleGroup.String(), LeaderStore: uint64(leader), Term: term,
		AppliedIndex: o.AppliedIndex(), Cut: uint64(mark.Cut), Revision: int64(mark.Rev), CompactRevision: int64(mark.Floor),
		Fence: uint64(mark.Fence), ItemsRetained: uint64(o.Held()),
	}
	if o.MultiGroup() {
		pd.Mode = pdpb.MultiGroup.String()
	}
	d := o.Directory()
	if d == nil {
		return pd
	}
	pd.Regions = uint64(len(d.Regions))
	voters := o.PDGroup().Voters()
	for _, st := range d.Stores {
		pd.Stores = append(pd.Stores, &adminpb.Store{
			Id: uint64(st.ID), Name: st.Name, PeerUrls: st.PeerURLs, ClientUrls: st.ClientURLs,
			PdVoter: slices.Contains(voters, st.ID), Alive: s.cfg.Peers.Alive(st.ID),
		})
	}
	if d.Cluster != nil {
		for _, id := range d.Cluster.Removed {
			pd.RemovedStores = append(pd.RemovedStores, &adminpb.Store{Id: uint64(id), Name: s.cfg.NameOf(id)})
		}
	}
	return pd
}

// TransferPD starts to transfer PD's leadership to a store.
func (s *Server) TransferPD(ctx context.Context, req *adminpb.TransferPDRequest) (*adminpb.TransferPDResponse, error) {
	if req.Store == 0 {
		return nil, status.Error(codes.InvalidArgument, "store is needed")
	}
	return withStatus(&adminpb.TransferPDResponse{}, s.MoveLeader(ctx, req.Store))
}

// MoveLeader is TransferPD for etcd's API. Its errors have no gRPC code yet.
func (s *Server) MoveLeader(ctx context.Context, store uint64) error {
	id := raftid.StoreID(store)
	if err := s.cfg.Placement.EnsurePDVoter(ctx, id); err != nil {
		if _, refused := errors.AsType[pdpb.Refusal](err); refused {
			return fmt.Errorf("store %x cannot lead the placement group: %v: %w", store, err, ErrRefused)
		}
		return err
	}
	group := s.cfg.Oracle.PDGroup()
	if !slices.Contains(group.Voters(), id) {
		return fmt.Errorf("store %x has no member of the placement group: %w", store, ErrRefused)
	}
	to, _ := group.PeerOn(id)
	leader, _ := s.cfg.Oracle.Leader()
	return s.cfg.Store.Leaders.Transfer(ctx, leader, s.cfg.Oracle.Group(), to.Replica, false)
}

// ClusterStatus returns the stores and the progress of moves. It needs no quorum.
func (s *Server) ClusterStatus(ctx context.Context, _ *adminpb.ClusterStatusRequest) (*adminpb.ClusterStatusResponse, error) {
	d := s.cfg.Oracle.Directory()
	if d == nil {
		return nil, toStatus(ErrUnavailable)
	}
	v := s.cfg.Placement.Inspect(ctx, d)
	resp, disks := v.Status(s.pdStatus()), s.cfg.Store.Disk.OfMembers(ctx, time.Second)
	for _, st := range resp.Stores {
		st.Disk, st.Zone = disks[raftid.StoreID(st.Id)], s.cfg.ZoneOf(raftid.StoreID(st.Id))
		st.Unfit = st.Alive && s.cfg.IsLastChoice(raftid.StoreID(st.Id))
	}
	return resp, nil
}

// DrainStore starts or ends the draining of a store.
func (s *Server) DrainStore(ctx context.Context, req *adminpb.DrainStoreRequest) (*adminpb.DrainStoreResponse, error) {
	if req.Store == 0 {
		return nil, status.Error(codes.InvalidArgument, "store is required")
	}
	return withStatus(&adminpb.DrainStoreResponse{}, s.cfg.Placement.DrainStore(ctx, req.Store, !req.Undo))
}

// Convert changes a single-group cluster to multi-group mode.
func (s *Server) Convert(ctx context.Context, _ *adminpb.ConvertRequest) (*adminpb.ConvertResponse, error) {
	converted, err := s.cfg.Placement.Convert(ctx)
	if errors.As(err, new(pdpb.Refusal)) {
		return nil, status.Errorf(codes.FailedPrecondition, "the cluster was not converted: %v", err)
	}
	return withStatus(&adminpb.ConvertResponse{Converted: converted}, err)
}

// PauseScheduler stops or resumes the start of new operators.
func (s *Server) PauseScheduler(ctx context.Context, req *adminpb.PauseSchedulerRequest) (*adminpb.PauseSchedulerResponse, error) {
	return withStatus(&adminpb.PauseSchedulerResponse{}, s.cfg.Placement.PauseScheduler(ctx, !req.Resume))
}

// SetRegionReplicas changes the replica setting.
func (s *Server) SetRegionReplicas(ctx context.Context, req *adminpb.SetRegionReplicasRequest) (*adminpb.SetRegionReplicasResponse, error) {
	if !membership.ValidReplicas(int(req.Replicas)) {
		return nil, status.Errorf(codes.InvalidArgument, "%v, not %d", pdpb.RefusedReplicaCount, req.Replicas)
	}
	previous, err := s.cfg.Placement.SetReplicas(ctx, int(req.Replicas))
	if errors.As(err, new(pdpb.Refusal)) {
		return nil, status.Errorf(codes.FailedPrecondition, "cannot change to %d replicas: %v", req.Replicas, err)
	}
	return withStatus(&adminpb.SetRegionReplicasResponse{Previous: uint32(previous)}, err)
}

// SchedulerStatus returns the operators, the stores' statistics and the hot spots.
func (s *Server) SchedulerStatus(ctx context.Context, _ *adminpb.SchedulerStatusRequest) (*adminpb.SchedulerStatusResponse, error) {
	return withStatus(s.cfg.Placement.SchedulerStatus(ctx))
}
