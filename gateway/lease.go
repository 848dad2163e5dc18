package gateway

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"braid/gateway/keepalive"
	"braid/leasesvc"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/router"
)

// Leases executes requests on leases. *leasesvc.Service is one.
type Leases interface {
	Grant(ctx context.Context, id, ttl int64) (gotID, gotTTL int64, rev mvcc.Revision, err error)
	Revoke(ctx context.Context, id int64, grant uint64) (mvcc.Revision, error)
	RetiredGrant(ctx context.Context, id int64) (uint64, error)
	TimeToLive(ctx context.Context, id int64, keys bool) (leasesvc.Info, mvcc.Revision, error)
	List(ctx context.Context) ([]int64, mvcc.Revision, error)
	Renew(ctx context.Context, id int64) (ttl int64, err error)
	// Region names the region of a lease's record.
	Region(id int64) pdpb.RegionID
	Stats() leasesvc.Stats
}

// leaseTTLMax is etcd's, in seconds.
const leaseTTLMax = 9_000_000_000

type leaseServer struct {
	pb.UnsafeLeaseServer
	s          *Server
	keepAlives *keepalive.Server
	permits    *keepalive.Permits
}

func newLeaseServer(s *Server) *leaseServer {
	// Longer than a healthy renewal takes, and a sixth of the shortest TTL.
	patience := s.cfg.ElectionTimeout / 4
	return &leaseServer{
		s:          s,
		keepAlives: keepalive.New(keepalive.Config{Go: s.receivers.Go, Region: s.cfg.Leases.Region, Overtake: patience}),
		permits:    keepalive.NewPermits(patience, s.receivers.Go),
	}
}

func (l *leaseServer) LeaseGrant(ctx context.Context, req *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	if err := callOf(ctx).admitLeaseWrite(req.ID); err != nil {
		return nil, err
	}
	if err := l.s.fits(ctx, leaseOverhead); err != nil {
		return nil, err
	}
	if req.TTL > leaseTTLMax {
		return nil, rpctypes.ErrGRPCLeaseTTLTooLarge
	}
	permitted := l.s.permit(ctx, all(asks.known, asks.room))
	id, ttl, rev, err := l.s.cfg.Leases.Grant(permitted, req.ID, req.TTL)
	if errors.Is(err, errLeaseExists) {
		err = l.revokeRetired(ctx, req.ID)
		if err == nil {
			id, ttl, rev, err = l.s.cfg.Leases.Grant(permitted, req.ID, req.TTL)
		}
	}
	if err != nil {
		return nil, toStatus(err)
	}
	l.s.metrics.leases.granted.Inc()
	l.s.metrics.leases.ttl.Observe(float64(ttl))
	return &pb.LeaseGrantResponse{Header: l.s.header.at(rev), ID: id, TTL: ttl}, nil
}

func (l *leaseServer) LeaseRevoke(ctx context.Context, req *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	if err := callOf(ctx).admitLeaseWrite(req.ID); err != nil {
		return nil, err
	}
	rev, err := l.revoke(ctx, req.ID, 0)
	if err != nil {
		return nil, toStatus(err)
	}
	return &pb.LeaseRevokeResponse{Header: l.s.header.at(rev)}, nil
}

// revoke ends a lease if the caller may delete its keys. A grant other than 0 names the one that is meant.
func (l *leaseServer) revoke(ctx context.Context, id int64, grant uint64) (mvcc.Revision, error) {
	// Who may do everything need not wait for a look at the keys.
	var rev mvcc.Revision
	err := l.s.check(ctx, asks.admin)
	if !errors.Is(err, etcdauth.ErrPermissionDenied) { // the router confirms other refusals
		rev, err = l.s.cfg.Leases.Revoke(l.s.permit(ctx, all(asks.known, asks.sound, asks.admin)), id, grant)
	}
	if errors.Is(err, etcdauth.ErrPermissionDenied) {
		ctx := router.WithKeysPermit(l.s.permit(ctx, all(asks.known, asks.sound)), func(keys [][]byte) router.Permit {
			return l.s.permitIf(all(asks.known, asks.sound, func(a asks) error { return a.attached(keys, authpb.Permission_WRITE) }))
		})
		rev, err = l.s.cfg.Leases.Revoke(ctx, id, grant)
	}
	if err == nil {
		l.s.metrics.leases.revoked.Add(1)
	}
	return rev, err
}

func (l *leaseServer) LeaseTimeToLive(ctx context.Context, req *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	if err := callOf(ctx).admit(leaseFlow); err != nil {
		return nil, err
	}
	rctx, cancel := router.WithIdleTimeout(ctx, l.s.cfg.RequestTimeout)
	defer cancel()
	var info leasesvc.Info
	var rev mvcc.Revision
	err := l.readConfirmed(rctx, func(ctx context.Context) (err error) {
		info, rev, err = l.s.cfg.Leases.TimeToLive(ctx, req.ID, req.Keys)
		return err
	})
	if errors.Is(err, leasesvc.ErrNotFound) {
		return &pb.LeaseTimeToLiveResponse{Header: l.s.header.at(rev), ID: req.ID, TTL: -1}, nil
	}
	if err != nil {
		return nil, toStatus(timeUp(err, rctx, ctx))
	}
	if err := l.s.check(ctx, func(a asks) error { return a.attached(info.Keys, authpb.Permission_READ) }); err != nil {
		return nil, toStatus(err)
	}
	resp := &pb.LeaseTimeToLiveResponse{Header: l.s.header.at(rev), ID: req.ID, GrantedTTL: info.TTL,
		TTL: int64(info.Remaining.Seconds()), Keys: info.Keys}
	if info.Retired {
		resp.TTL = -1 // etcd's value for an expired lease
		return resp, grpc.SetHeader(ctx, metadata.Pairs(RetiredLeaseHeader, "true"))
	}
	return resp, nil
}

func (l *leaseServer) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	if err := callOf(ctx).admit(leaseFlow); err != nil {
		return nil, err
	}
	var ids []int64
	var rev mvcc.Revision
	err := l.readConfirmed(ctx, func(ctx context.Context) (err error) {
		ids, rev, err = l.s.cfg.Leases.List(ctx)
		return err
	})
	if err != nil {
		return nil, toStatus(err)
	}
	readable := func(a asks) error { return a.leasesSince(rev, authpb.Permission_READ, ids...) }
	if err := l.s.check(ctx, all(asks.known, readable)); err != nil {
		return nil, toStatus(err)
	}
	resp := &pb.LeaseLeasesResponse{Header: l.s.header.at(rev), Leases: make([]*pb.LeaseStatus, len(ids))}
	for i, id := range ids {
		resp.Leases[i] = &pb.LeaseStatus{ID: id}
	}
	return resp, nil
}

// readConfirmed runs a read for a known user, and leaves the settings confirmed for further checks (F6). The router
// asks for the permit at its read point, so only a Leases without a router costs a second one.
func (l *leaseServer) readConfirmed(ctx context.Context, read func(context.Context) error) error {
	var asked atomic.Bool
	err := read(router.WithPermit(ctx, func(ctx context.Context, least pdpb.Fence) (pdpb.Fence, error) {
		asked.Store(true)
		return l.s.checkPermit(ctx, least, asks.known)
	}))
	if asked.Load() || err != nil && !errors.Is(err, leasesvc.ErrNotFound) {
		return err
	}
	return cmp.Or(l.s.confirmed(ctx, asks.known), err)
}

// LeaseKeepAlive serves a stream until its client ends it, or until a leader is required and missing.
func (l *leaseServer) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	opened, err := l.confirm(stream.Context())
	if err != nil {
		return toStatus(err)
	}
	renew := func(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error) {
		return l.renew(ctx, opened, id)
	}
	leaderless, done := l.s.leaderless.channel(stream.Context(), nil)
	defer done()
	ended := make(chan error, 1)
	l.s.receivers.Go(func() { ended <- l.keepAlives.Serve(stream, renew) })
	select {
	case err := <-ended:
		return err
	case <-stream.Context().Done():
		return toStatus(stream.Context().Err())
	case <-leaderless:
		return rpctypes.ErrGRPCNoLeader
	case <-l.s.stopping:
		return rpctypes.ErrGRPCStopped
	}
}

// confirm returns a revision that includes the attached keys that were acknowledged before the call. The node then
// knows the permissions of that time too.
func (l *leaseServer) confirm(client context.Context) (mvcc.Revision, error) {
	ctx, cancel := context.WithTimeout(client, l.s.cfg.RequestTimeout)
	defer cancel()
	rev, err := l.s.cfg.Auth.SyncRevision(ctx)
	return rev, timeUp(err, ctx, client)
}

// renew serves one request of a stream that opened at a revision.
func (l *leaseServer) renew(client context.Context, opened mvcc.Revision, id int64) (*pb.LeaseKeepAliveResponse, error) {
	// Before the renewal: a client that sees the lease end at a revision must not have seen it
	// renewed at a later one.
	resp := &pb.LeaseKeepAliveResponse{ID: id, Header: l.s.header.local()}
	ctx, cancel := context.WithTimeout(client, l.s.cfg.RequestTimeout)
	defer cancel()
	writable := func(a asks) error { return a.renewal(client, l.permits, opened, id) }
	// etcd never refuses a renewal for overload. Patroni would demote its primary at once.
	ttl, err := router.RetryOverload(ctx, func() (int64, error) {
		if err := l.s.check(ctx, all(asks.known, writable)); err != nil {
			return 0, err
		}
		return l.s.cfg.Leases.Renew(ctx, id)
	})
	switch {
	case err == nil:
		resp.TTL = ttl
		l.s.metrics.leases.renewed.Inc()
	case errors.Is(err, leasesvc.ErrNotFound):
		resp.TTL = 0
	default:
		return nil, toStatus(timeUp(err, ctx, client))
	}
	return resp, nil
}

// timeUp makes an error that came with the end of a request's own time etcd's error for that; what the
// client did to its request passes through.
func timeUp(err error, request, client context.Context) error {
	if err != nil && request.Err() != nil && client.Err() == nil {
		return rpctypes.ErrGRPCTimeout
	}
	return err
}
