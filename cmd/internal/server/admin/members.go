package admin

import (
	"context"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// ReplaceStore adds a member in place of a dead one.
func (s *Server) ReplaceStore(ctx context.Context, req *adminpb.ReplaceStoreRequest) (*adminpb.ReplaceStoreResponse, error) {
	if req.Store == 0 {
		return nil, status.Error(codes.InvalidArgument, "store is required")
	}
	var peerURLs []string
	if len(req.PeerUrls) > 0 {
		urls, err := types.NewURLs(req.PeerUrls)
		if err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "peer URLs: %v", err)
		}
		peerURLs = urls.StringSlice()
	}
	if !pdpb.PeerURLsFit(peerURLs) {
		return nil, status.Error(codes.InvalidArgument, "the peer URLs are too long")
	}
	m, err := s.cfg.Placement.ReplaceStore(ctx, raftid.StoreID(req.Store), peerURLs)
	return withStatus(&adminpb.ReplaceStoreResponse{Store: uint64(m.ID), PeerUrls: m.PeerURLs}, err)
}

// RemoveStores starts or continues the removal of several members.
func (s *Server) RemoveStores(ctx context.Context, req *adminpb.RemoveStoresRequest) (*adminpb.RemoveStoresResponse, error) {
	if len(req.Stores) == 0 {
		return nil, status.Error(codes.InvalidArgument, "stores are required")
	}
	var ids []raftid.StoreID
	for _, id := range req.Stores {
		ids = append(ids, raftid.StoreID(id))
	}
	if !req.Continue {
		return withStatus(&adminpb.RemoveStoresResponse{}, s.cfg.Placement.StartRemovals(ctx, ids, req.AcceptZoneRisk))
	}
	waiting, err := s.cfg.Placement.ContinueRemovals(ctx, ids)
	return withStatus(&adminpb.RemoveStoresResponse{Waiting: waiting}, err)
}
