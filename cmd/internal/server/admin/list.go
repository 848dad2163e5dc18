package admin

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sort"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
)

const (
	// pageMax bounds the regions of one ListRegions response.
	pageMax = 1000
	// leaderPollTimeout is brief, so that a store that hangs does not fail the command.
	leaderPollTimeout = time.Second
)

// describeReplicasCall asks for the state of a store's replicas. The request has only their ids.
var describeReplicasCall = peercall.Method[*adminpb.ListRegionsResponse, *adminpb.ListRegionsResponse]{
	ID: rpcid.DescribeReplicas, Timeout: leaderPollTimeout,
	Request: peercall.Proto[adminpb.ListRegionsResponse](), Response: peercall.Proto[adminpb.ListRegionsResponse](),
}

// ListRegions returns a page of regions, with the state of the local replicas or of the leaders.
func (s *Server) ListRegions(ctx context.Context, req *adminpb.ListRegionsRequest) (*adminpb.ListRegionsResponse, error) {
	list, more := page(s.cfg.Oracle.Regions(), req)
	resp, remote := &adminpb.ListRegionsResponse{More: more}, s.remoteLeaders(ctx, list)
	for i := range list {
		d := &list[i]
		r := &adminpb.Region{
			Id: uint64(d.ID), StartKey: d.Span.Start, EndKey: d.Span.End, Epoch: d.Epoch, Incarnation: d.Incarnation, LeaderStore: uint64(s.leader(d, remote)),
		}
		for _, p := range d.Peers {
			r.Peers = append(r.Peers, &adminpb.Peer{Replica: uint64(p.Replica), Store: uint64(p.Store), Role: adminpb.Peer_Role(p.Role)})
		}
		s.describeReplica(r)
		resp.Regions = append(resp.Regions, r)
	}
	if req.FromLeaders {
		s.describeLeaders(ctx, resp.Regions)
	}
	return resp, nil
}

// page returns the first regions that end above req.From.
func page(list []pdpb.Descriptor, req *adminpb.ListRegionsRequest) (page []pdpb.Descriptor, more bool) {
	list = list[sort.Search(len(list), func(i int) bool {
		end := list[i].Span.End
		return end == nil || bytes.Compare(end, req.From) > 0
	}):]
	limit := int(min(cmp.Or(req.Limit, pageMax), pageMax))
	return list[:min(limit, len(list))], len(list) > limit
}

func (s *Server) remoteLeaders(ctx context.Context, regions []pdpb.Descriptor) map[raftid.GroupID]raftid.StoreID {
	ctx, cancel := context.WithTimeout(ctx, leaderPollTimeout)
	defer cancel()
	return s.cfg.Placement.RemoteLeaders(ctx, regions)
}

// leader returns the store that reported leading a region, or else the router's choice.
func (s *Server) leader(d *pdpb.Descriptor, remote map[raftid.GroupID]raftid.StoreID) raftid.StoreID {
	leader, local := s.cfg.Store.Client.Leader(d)
	if local {
		return s.cfg.Peers.Self
	}
	return cmp.Or(remote[d.ID], leader)
}

// RegionLeader returns the store that leads a region, as far as this node can tell.
func (s *Server) RegionLeader(ctx context.Context, d *pdpb.Descriptor) raftid.StoreID {
	return s.leader(d, s.remoteLeaders(ctx, []pdpb.Descriptor{*d}))
}

// describeLeaders replaces the term, position and size of each region by its leader's, where that responds.
func (s *Server) describeLeaders(ctx context.Context, regions []*adminpb.Region) {
	byID, requests := map[uint64]*adminpb.Region{}, map[raftid.StoreID]*adminpb.ListRegionsResponse{}
	for _, r := range regions {
		if leader := raftid.StoreID(r.LeaderStore); leader != 0 && leader != s.cfg.Peers.Self {
			if byID[r.Id] = r; requests[leader] == nil {
				requests[leader] = &adminpb.ListRegionsResponse{}
			}
			requests[leader].Regions = append(requests[leader].Regions, &adminpb.Region{Id: r.Id})
		}
	}
	responses, failures := describeReplicasCall.CallEach(ctx, s.cfg.Peers, requests)
	for id, err := range failures {
		s.cfg.Logger.Debug("failed to fetch replica states", zap.Stringer("store", id), zap.Error(err))
	}
	for _, resp := range responses {
		for _, led := range resp.Regions {
			if r := byID[led.Id]; r != nil {
				r.Term, r.AppliedIndex, r.Revision, r.ItemsRetained, r.DiskBytes = led.Term, led.AppliedIndex, led.Revision, led.ItemsRetained, led.DiskBytes
				r.ComparedAt = led.ComparedAt
			}
		}
	}
}

func (s *Server) describeReplicas(_ context.Context, req *adminpb.ListRegionsResponse) (*adminpb.ListRegionsResponse, error) {
	return &adminpb.ListRegionsResponse{Regions: slices.DeleteFunc(req.Regions, func(r *adminpb.Region) bool { return !s.describeReplica(r) })}, nil
}

// describeReplica adds the state of the local replica, and reports whether there is one. It may read the disk.
func (s *Server) describeReplica(r *adminpb.Region) bool {
	st := s.cfg.Store.ReplicaStatus(pdpb.RegionID(r.Id))
	if st == nil {
		return false
	}
	r.Term, r.AppliedIndex, r.Revision, r.ItemsRetained = st.Group.Term, st.Position.Index, int64(st.Position.Revision), st.ItemsRetained()
	if size, err := s.cfg.Sizer.SpanBytes(st.Position.Descriptor.Span); err == nil { // otherwise it is shown as unknown
		r.DiskBytes = size
	}
	r.ComparedAt = max(s.cfg.Compared(st.Position.Descriptor.Span).Unix(), 0)
	return true
}

// EachRegion calls fn with every region in key order, a page at a time, until fn fails. With fromLeaders the regions
// describe their leaders' replicas.
func EachRegion(ctx context.Context, c adminpb.AdminClient, fromLeaders bool, fn func(*adminpb.Region) error) error {
	var from []byte
	for {
		resp, err := c.ListRegions(ctx, &adminpb.ListRegionsRequest{From: from, FromLeaders: fromLeaders})
		if err != nil {
			return err
		}
		rs := resp.Regions
		for _, r := range rs {
			if err := fn(r); err != nil {
				return err
			}
		}
		// A page that does not advance would be requested for ever.
		if !resp.More || len(rs) == 0 || bytes.Compare(rs[len(rs)-1].EndKey, from) <= 0 {
			return nil
		}
		from = rs[len(rs)-1].EndKey
	}
}
