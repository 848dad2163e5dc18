package gateway

import (
	"context"

	"github.com/coreos/go-semver/semver"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/api/v3/version"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Downgrade rejects invalid targets as etcd does, and valid ones as unsupported: no etcd opens Braid's data.
func (m *maintenanceServer) Downgrade(ctx context.Context, r *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	if err := m.s.check(ctx, asks.admin); err != nil {
		return nil, toStatus(err)
	}
	if r.Action == pb.DowngradeRequest_VALIDATE || r.Action == pb.DowngradeRequest_ENABLE {
		var target semver.Version
		if target.Set(r.Version) != nil && target.Set(r.Version+".0") != nil {
			return nil, rpctypes.ErrGRPCWrongDowngradeVersionFormat
		}
		if current := semver.New(version.Version); target.Major != current.Major || target.Minor != current.Minor-1 {
			return nil, rpctypes.ErrGRPCInvalidDowngradeTargetVersion
		}
	}
	return nil, status.Error(codes.Unimplemented, "braid: Maintenance.Downgrade is not supported; to move to etcd, restore a snapshot")
}
