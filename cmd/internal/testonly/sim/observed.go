package sim

import (
	"cmp"
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router/regionclient"
)

// observedStores tells the checker what a router asks of its region client.
type observedStores struct {
	*regionclient.Client
	f *frontend
}

// note records a fact about an attempt, even if its request has vanished since.
func (s observedStores) note(id pdpb.AttemptID, region pdpb.RegionID, record func(*checker, *attempt)) {
	c := s.f.s.w.check
	s.f.tell(fmt.Sprintf("a note on t%d g%d", id, region), nil, func() { record(c, c.txns.attempts[id]) })
}

func (s observedStores) Write(ctx context.Context, d pdpb.Descriptor, req *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	if req.Txn != nil {
		requestOf(ctx).region = d.ID
	}
	return s.Client.Write(ctx, d, req)
}

func (s observedStores) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if err := s.f.delayCount(ctx, req); err != nil {
		return nil, err
	}
	return s.Client.Read(ctx, d, req)
}

func (s observedStores) Lock(ctx context.Context, d pdpb.Descriptor, req *regionpb.LockRequest) (regionpb.LockGrant, error) {
	g, err := s.Client.Lock(ctx, d, req)
	if err == nil {
		s.note(req.Attempt, d.ID, func(c *checker, a *attempt) { a.grants = append(a.grants, grant{d.ID, g.Store, c.mark.Fence}) })
	}
	return g, err
}

func (s observedStores) Prepare(ctx context.Context, d pdpb.Descriptor, req *regionpb.PrepareRequest) (mvcc.Revision, error) {
	s.note(req.Attempt, d.ID, func(c *checker, a *attempt) {
		a.participants, a.grants = req.Participants, c.txns.attempts[cmp.Or(req.LockedAs, req.Attempt)].grants
	})
	return s.Client.Prepare(ctx, d, req)
}

func (s observedStores) PrepareDirect(ctx context.Context, to raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error)) {
	s.note(req.Attempt, req.Parts[0].Region, func(c *checker, a *attempt) {
		if !a.direct {
			c.w.stats.Direct++
		}
		if !a.direct && req.Registration != nil {
			c.w.stats.DirectRegistrations++
		}
		a.participants, a.direct = req.Participants, true
	})
	s.Client.PrepareDirect(ctx, to, req, reply)
}

// Release is silent for a request that has vanished.
func (s observedStores) Release(d pdpb.Descriptor, req *regionpb.ReleaseRequest) {
	if !s.f.requestBy(req.Attempt).gone {
		s.Client.Release(d, req)
	}
}
