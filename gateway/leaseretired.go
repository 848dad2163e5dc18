package gateway

import (
	"cmp"
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"

	"braid/leasesvc"
	"braid/region/regionpb"
)

// RetiredLeaseHeader is in the metadata of a response to LeaseTimeToLive if the lease is retired (L16). Backups and
// standbys need it, because a lease whose expiry is only late has a negative TTL too.
const RetiredLeaseHeader = "braid-lease-retired"

var errLeaseExists = regionpb.ErrorOf(regionpb.LeaseExists)

// revokeRetired frees the id of a retired lease. A client with a fixed id grants it again when a renewal fails, and would
// otherwise alternate between the two requests until the lease expires. Any lease that stays gives errLeaseExists.
func (l *leaseServer) revokeRetired(ctx context.Context, id int64) error {
	grant, err := l.s.cfg.Leases.RetiredGrant(ctx, id)
	if err != nil || grant == 0 {
		return cmp.Or[error](err, errLeaseExists)
	}
	_, err = l.revoke(ctx, id, grant)
	switch {
	case errors.Is(err, leasesvc.ErrNotFound): // it has ended meanwhile
		return nil
	case errors.Is(err, etcdauth.ErrPermissionDenied):
		return errLeaseExists
	}
	return err
}

// refuseRetired keeps Lock and Campaign from using a lease that cannot be renewed. Its errors are those of clientv3, like
// the other errors of those services.
func (s *Server) refuseRetired(ctx context.Context, id int64) error {
	grant, err := s.cfg.Leases.RetiredGrant(s.permit(ctx, asks.known), id)
	switch {
	case err != nil:
		return cmp.Or(ctx.Err(), rpctypes.Error(toStatus(err)))
	case grant != 0:
		return rpctypes.ErrLeaseNotFound
	}
	return nil
}
