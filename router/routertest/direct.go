package routertest

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// LeaderStore implements router.Stores. One store leads all regions, so a direct attempt is a single call.
func (s *Store) LeaderStore(*pdpb.Descriptor) raftid.StoreID { return 1 }

// PrepareDirect implements router.Stores.
func (s *Store) PrepareDirect(ctx context.Context, _ raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error)) {
	if err := s.fail(ctx, "prepare"); err != nil {
		reply(0, err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	rev, err := s.commitDirect(req)
	s.end(req.Attempt, rev)
	reply(rev, err)
}

// commitDirect refuses whatever is not a plain success, as a region does, and leaves it to an attempt that locks first.
func (s *Store) commitDirect(req *regionpb.DirectRequest) (mvcc.Revision, error) {
	if req.Fence < s.Fence {
		return 0, regionpb.ErrorOf(regionpb.FenceRaised)
	}
	for _, part := range req.Parts {
		if err := s.region(part.Region, part.Epoch, mvcc.Span{End: []byte{}}); err != nil {
			return 0, err
		}
	}
	whole := joinParts(req.Parts)
	if s.cross.conflict(req.Attempt, locksOf(nil, whole)) {
		return 0, regionpb.ErrorOf(regionpb.LockBusy)
	}
	if s.writesNothing(whole) {
		return 0, regionpb.ErrorOf(regionpb.WritesNothing)
	}
	if _, err := s.write(whole); err != nil {
		return 0, regionpb.ErrorOf(regionpb.WritesNothing)
	}
	return s.rev, nil
}

// joinParts returns the compares and the success branch of the transaction that was divided into parts.
func joinParts(parts []regionpb.DirectPart) *pb.TxnRequest {
	whole, puts := &pb.TxnRequest{}, map[int64]*pb.PutRequest{}
	for _, part := range parts {
		whole.Compare = append(whole.Compare, part.Compares...)
		for i, put := range part.Puts {
			puts[part.Subs[i]] = put
		}
	}
	for sub := range int64(len(puts)) {
		whole.Success = append(whole.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: puts[sub]}})
	}
	return whole
}
