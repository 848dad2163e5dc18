package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/admin/adminpb"
	"braid/pd/pdpb"
)

func (s placementServer) MergeRegions(ctx context.Context, req *adminpb.MergeRegionsRequest) (*adminpb.MergeRegionsResponse, error) {
	if req.Left == 0 || req.Right == 0 || req.Left == req.Right {
		return nil, status.Error(codes.InvalidArgument, "two different regions are required")
	}
	if err := s.placement.MergeRegions(ctx, req.Left, req.Right); err != nil {
		return nil, toStatus(err)
	}
	return &adminpb.MergeRegionsResponse{}, nil
}

func (s placementServer) CancelMerge(ctx context.Context, req *adminpb.CancelMergeRequest) (*adminpb.CancelMergeResponse, error) {
	if req.Region == 0 {
		return nil, status.Error(codes.InvalidArgument, "region is required")
	}
	if err := s.placement.CancelMerge(ctx, req.Region); err != nil {
		return nil, toStatus(err)
	}
	return &adminpb.CancelMergeResponse{}, nil
}

func mergeStatus(m pdpb.Merge, left, right *pdpb.Descriptor) *adminpb.MergeStatus {
	st := &adminpb.MergeStatus{Left: uint64(m.Left), Right: uint64(m.Right), Aborts: uint32(m.Aborts)}
	switch {
	case m.Attempt != 0:
		st.Phase = "freezing and flushing"
	case left.Colocated(right):
		st.Phase = "checking replicas"
	default:
		st.Phase = "moving replicas"
	}
	return st
}

// MergeRegions is Placement.MergeRegions.
func (c *Client) MergeRegions(ctx context.Context, left, right uint64) error {
	_, err := c.rpc.MergeRegions(ctx, &adminpb.MergeRegionsRequest{Left: left, Right: right})
	return err
}

// CancelMerge is Placement.CancelMerge.
func (c *Client) CancelMerge(ctx context.Context, region uint64) error {
	_, err := c.rpc.CancelMerge(ctx, &adminpb.CancelMergeRequest{Region: region})
	return err
}
