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
	"braid/cmd/internal/server/store"
	"braid/internal/backoff"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// TransferRegion starts to transfer a region's leadership to its replica on a store.
func (s *Server) TransferRegion(ctx context.Context, req *adminpb.TransferRegionRequest) (*adminpb.TransferRegionResponse, error) {
	if req.Region == 0 || req.Store == 0 {
		return nil, status.Error(codes.InvalidArgument, "region and store are needed")
	}
	return withStatus(&adminpb.TransferRegionResponse{}, s.transferRegion(ctx, req.Region, req.Store))
}

func (s *Server) transferRegion(ctx context.Context, region, store uint64) error {
	list := s.cfg.Oracle.Regions()
	i := slices.IndexFunc(list, func(d pdpb.Descriptor) bool { return uint64(d.ID) == region })
	if i < 0 {
		return fmt.Errorf("region %d: %w", region, ErrNotFound)
	}
	d := &list[i]
	to, ok := d.PeerOn(raftid.StoreID(store))
	if !ok {
		return fmt.Errorf("region %d has no replica on store %x: %w", region, store, ErrRefused)
	}
	if !slices.Contains(d.Voters(), to.Store) {
		return fmt.Errorf("the replica of region %d on store %x is not a voter: %w", region, store, ErrRefused)
	}
	s.cfg.Placement.HoldRegion(ctx, region)
	leader := s.leader(d, s.remoteLeaders(ctx, list[i:i+1]))
	return s.cfg.Store.Leaders.Transfer(ctx, leader, d.ID, to.Replica, false)
}

// A split that fails is repeated after pauses that double.
const (
	splitRetry    = 10 * time.Millisecond
	splitRetryMax = 200 * time.Millisecond
)

// SplitRegion divides the region that holds a key there. A new region has no leader yet, and nodes learn of it one
// after the other, so the split is repeated for as long as the caller waits.
func (s *Server) SplitRegion(ctx context.Context, req *adminpb.SplitRegionRequest) (*adminpb.SplitRegionResponse, error) {
	if len(req.Key) == 0 {
		return nil, status.Error(codes.InvalidArgument, "a key is needed")
	}
	patience := s.cfg.RequestTimeout
	if at, ok := ctx.Deadline(); ok {
		patience = time.Until(at) * 9 / 10 // so that the caller gets the cause
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var last error
	pauses := backoff.New(splitRetry, splitRetryMax)
	for {
		began := time.Now()
		d, child, err := s.cfg.Store.Split(ctx, req.Key)
		switch {
		case err == nil:
			return &adminpb.SplitRegionResponse{Region: uint64(d.ID), NewRegion: uint64(child)}, nil
		case errors.Is(err, regionpb.ErrorOf(regionpb.EpochMismatch)): // maybe by an attempt whose outcome was unknown
			return &adminpb.SplitRegionResponse{NewRegion: uint64(d.ID)}, nil
		case errors.Is(err, store.ErrOneRegion), errors.Is(err, regionpb.ErrorOf(regionpb.TooLarge)):
			return nil, toStatus(fmt.Errorf("%w: %w", err, ErrRefused))
		}
		if last == nil || ctx.Err() == nil {
			last = fmt.Errorf("no region begins at %s yet: region %d: %w", mvcc.QuoteKey(req.Key), d.ID, err)
		}
		// An attempt that waited for locks kept writers waiting: they get as much time before the next one.
		if backoff.Sleep(ctx, max(pauses.Next(), time.Since(began))) != nil {
			return nil, toStatus(fmt.Errorf("%w: %w", last, ErrUnavailable))
		}
	}
}

// MoveRegion starts to move a replica.
func (s *Server) MoveRegion(ctx context.Context, req *adminpb.MoveRegionRequest) (*adminpb.MoveRegionResponse, error) {
	switch {
	case req.Region == 0 || req.FromStore == 0 || req.ToStore == 0:
		return nil, status.Error(codes.InvalidArgument, "region, source store and target store are required")
	case req.FromStore == req.ToStore:
		return nil, status.Error(codes.InvalidArgument, "source and target are the same store")
	case req.Region < uint64(raftid.FirstRegion):
		return nil, toStatus(pdpb.RefusedNoRegion)
	}
	return withStatus(&adminpb.MoveRegionResponse{}, s.cfg.Placement.MoveRegion(ctx, req.Region, req.FromStore, req.ToStore))
}

// CancelMove abandons a region's move.
func (s *Server) CancelMove(ctx context.Context, req *adminpb.CancelMoveRequest) (*adminpb.CancelMoveResponse, error) {
	if req.Region == 0 {
		return nil, status.Error(codes.InvalidArgument, "region is required")
	}
	return withStatus(&adminpb.CancelMoveResponse{}, s.cfg.Placement.CancelMove(ctx, req.Region))
}

// MergeRegions starts to merge two adjacent regions.
func (s *Server) MergeRegions(ctx context.Context, req *adminpb.MergeRegionsRequest) (*adminpb.MergeRegionsResponse, error) {
	if req.Left == 0 || req.Right == 0 || req.Left == req.Right {
		return nil, status.Error(codes.InvalidArgument, "two different regions are required")
	}
	return withStatus(&adminpb.MergeRegionsResponse{}, s.cfg.Placement.MergeRegions(ctx, req.Left, req.Right))
}

// CancelMerge abandons a region's merge.
func (s *Server) CancelMerge(ctx context.Context, req *adminpb.CancelMergeRequest) (*adminpb.CancelMergeResponse, error) {
	if req.Region == 0 {
		return nil, status.Error(codes.InvalidArgument, "region is required")
	}
	return withStatus(&adminpb.CancelMergeResponse{}, s.cfg.Placement.CancelMerge(ctx, req.Region))
}

// ExplainRegion says why the region that holds a key is where it is.
func (s *Server) ExplainRegion(ctx context.Context, req *adminpb.ExplainRegionRequest) (*adminpb.ExplainRegionResponse, error) {
	return withStatus(s.cfg.Placement.ExplainRegion(ctx, req.Key))
}
