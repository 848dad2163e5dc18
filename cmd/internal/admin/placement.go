package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/admin/adminpb"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// Placement is the optional part of a Backend that moves replicas. A change returns once the request
// is replicated and Inspect shows it; the cluster then carries it out, whether or not the caller
// stays. A pdpb.Refusal means that nothing changed.
type Placement interface {
	MoveRegion(ctx context.Context, region, from, to uint64) error
	CancelMove(ctx context.Context, region uint64) error
	MergeRegions(ctx context.Context, left, right uint64) error
	CancelMerge(ctx context.Context, region uint64) error
	DrainStore(ctx context.Context, store uint64, drain bool) error
	// Inspect returns what this node knows. It needs no quorum.
	Inspect(ctx context.Context) (View, error)
}

// placementServer serves a Backend that is also a Placement.
type placementServer struct {
	*server
	placement Placement
}

func (s placementServer) MoveRegion(ctx context.Context, req *adminpb.MoveRegionRequest) (*adminpb.MoveRegionResponse, error) {
	switch {
	case req.Region == 0 || req.FromStore == 0 || req.ToStore == 0:
		return nil, status.Error(codes.InvalidArgument, "region, source store and target store are required")
	case req.FromStore == req.ToStore:
		return nil, status.Error(codes.InvalidArgument, "source and target are the same store")
	case req.Region < uint64(raftid.FirstRegion):
		return nil, toStatus(pdpb.RefusedNoRegion)
	}
	if err := s.placement.MoveRegion(ctx, req.Region, req.FromStore, req.ToStore); err != nil {
		return nil, toStatus(err)
	}
	return &adminpb.MoveRegionResponse{}, nil
}

func (s placementServer) CancelMove(ctx context.Context, req *adminpb.CancelMoveRequest) (*adminpb.CancelMoveResponse, error) {
	if req.Region == 0 {
		return nil, status.Error(codes.InvalidArgument, "region is required")
	}
	if err := s.placement.CancelMove(ctx, req.Region); err != nil {
		return nil, toStatus(err)
	}
	return &adminpb.CancelMoveResponse{}, nil
}

func (s placementServer) DrainStore(ctx context.Context, req *adminpb.DrainStoreRequest) (*adminpb.DrainStoreResponse, error) {
	if req.Store == 0 {
		return nil, status.Error(codes.InvalidArgument, "store is required")
	}
	if err := s.placement.DrainStore(ctx, req.Store, !req.Undo); err != nil {
		return nil, toStatus(err)
	}
	return &adminpb.DrainStoreResponse{}, nil
}

func (s placementServer) ClusterStatus(ctx context.Context, _ *adminpb.ClusterStatusRequest) (*adminpb.ClusterStatusResponse, error) {
	v, err := s.placement.Inspect(ctx)
	if err != nil {
		return nil, toStatus(err)
	}
	pd, err := s.backend.PD(ctx)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := v.status(&pd)
	if d, ok := s.backend.(Disks); ok {
		disks := d.StoreDisks(ctx)
		for _, store := range resp.Stores {
			store.Disk = disks[store.Id]
		}
	}
	return resp, nil
}

// Disks is an optional interface of Backend.
type Disks interface {
	// StoreDisks describes the disks of the stores that respond, by store id.
	StoreDisks(ctx context.Context) map[uint64]*adminpb.StoreDisk
}

// MoveRegion is Placement.MoveRegion.
func (c *Client) MoveRegion(ctx context.Context, region, from, to uint64) error {
	_, err := c.rpc.MoveRegion(ctx, &adminpb.MoveRegionRequest{Region: region, FromStore: from, ToStore: to})
	return err
}

// CancelMove is Placement.CancelMove.
func (c *Client) CancelMove(ctx context.Context, region uint64) error {
	_, err := c.rpc.CancelMove(ctx, &adminpb.CancelMoveRequest{Region: region})
	return err
}

// DrainStore is Placement.DrainStore.
func (c *Client) DrainStore(ctx context.Context, store uint64, drain bool) error {
	_, err := c.rpc.DrainStore(ctx, &adminpb.DrainStoreRequest{Store: store, Undo: !drain})
	return err
}

// ClusterStatus returns the stores and the progress of moves.
func (c *Client) ClusterStatus(ctx context.Context) (*adminpb.ClusterStatusResponse, error) {
	return c.rpc.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
}
