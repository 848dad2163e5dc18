package gateway

import (
	"context"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

var (
	// errDataLost names no path, because anyone can get it.
	errDataLost = status.Error(codes.Unavailable, "braid: this member has lost its data, and serves only snapshots and backups; use another member")
	// errWriteElsewhere has the words after which clientv3 repeats even a write at its next endpoint. Any other
	// refusal would fail a share of the writes of every client that lists this member.
	errWriteElsewhere = status.Error(codes.Unavailable, "there is no connection available")
)

// dataLoss turns clients away from a member whose files were deleted. Its replicas no longer advance, so its watches
// and serializable reads would fall behind for good. It keeps running because its open files may be the last copy.
type dataLoss struct {
	lost     context.Context // see Config.DataLost; may be nil
	rootOnly func(method string) bool
}

func (d dataLoss) happened() bool { return d.lost != nil && d.lost.Err() != nil }

// spares reports whether a method is needed to save the data, or to find out what has happened.
func (d dataLoss) spares(method string) bool {
	switch method {
	case pb.Maintenance_Snapshot_FullMethodName, pb.Maintenance_Status_FullMethodName, pb.Cluster_MemberList_FullMethodName,
		pb.Auth_Authenticate_FullMethodName, pb.Auth_AuthStatus_FullMethodName:
		return true
	}
	return d.rootOnly(method) || strings.HasPrefix(method, "/grpc.")
}

// admit refuses a call before it has any effect. req is nil for streams.
func (d dataLoss) admit(ctx context.Context, method string, req any) error {
	if !d.happened() || d.spares(method) {
		return nil
	}
	if _, reads := req.(*pb.RangeRequest); reads || req == nil {
		return lossError(ctx)
	}
	return errWriteElsewhere
}

// bound returns the context for a call that may last without limit. The loss ends it.
func (d dataLoss) bound(call context.Context, method string) context.Context {
	if d.lost == nil || d.spares(method) {
		return call
	}
	ctx, cancel := context.WithCancel(call)
	stop := context.AfterFunc(d.lost, cancel)
	context.AfterFunc(call, func() { stop() })
	return ctx
}

// explain replaces the error of a call whose context came from bound.
func (d dataLoss) explain(ctx context.Context, method string, err error) error {
	if err == nil || !d.happened() || d.spares(method) {
		return err
	}
	return lossError(ctx)
}

// lossError ends the watch of a client that requires a leader. After any other Unavailable, clientv3 silently reopens
// the stream, and does so for ever if this member is its only endpoint.
func lossError(ctx context.Context) error {
	if requiresLeader(ctx) {
		return rpctypes.ErrGRPCNoLeader
	}
	return errDataLost
}
