package host

import (
	"context"
	"sync/atomic"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/region/regionpb"
)

// PrepareDirect locks, evaluates and prepares this store's parts of an attempt (T7). It replies with the first result,
// because one region's decision or refusal settles the whole attempt.
func (s *Server) PrepareDirect(owner raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error)) {
	var replied atomic.Bool
	first := func(rev mvcc.Revision, err error) {
		if !replied.Swap(true) {
			reply(rev, err)
		}
	}
	for i := range req.Parts {
		part := &req.Parts[i]
		r, err := s.atEpoch(part.Region, part.Epoch)
		if err != nil {
			first(0, err)
			return
		}
		r.PrepareDirect(owner, req, part, first)
	}
}

func (s *Server) handlePrepareDirect(_ context.Context, from raftid.StoreID, req *regionpb.DirectRequest, reply replyFunc) {
	s.PrepareDirect(from, req, func(rev mvcc.Revision, err error) { reply(regionpb.AppendPrepareResponse(nil, rev, err), nil) })
}
