package gateway

import (
	"context"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
)

// authority says which copy of the users and roles authorizes a call (docs/design/access.md).
type authority int

const (
	// confirmedFirst calls wait, before their handler runs, until the node has every acknowledged change. It is the
	// default, so that a new method cannot be authorized by an outdated copy.
	confirmedFirst authority = iota
	// confirmedByHandler calls are checked at their place in the order (F5), or confirm in a way of their own.
	confirmedByHandler
	// localOnly calls serve only this node's state, and work without a quorum.
	localOnly
)

// authorityOf classifies the methods of etcd's services. req is nil for streams.
func authorityOf(method string, req any) authority {
	switch method {
	case pb.KV_Range_FullMethodName, pb.KV_RangeStream_FullMethodName, pb.KV_Put_FullMethodName,
		pb.KV_DeleteRange_FullMethodName, pb.KV_Txn_FullMethodName, pb.KV_Compact_FullMethodName,
		pb.Lease_LeaseGrant_FullMethodName, pb.Lease_LeaseRevoke_FullMethodName, pb.Lease_LeaseKeepAlive_FullMethodName,
		pb.Lease_LeaseTimeToLive_FullMethodName, pb.Lease_LeaseLeases_FullMethodName,
		pb.Watch_Watch_FullMethodName, pb.Maintenance_Snapshot_FullMethodName,
		pb.Cluster_MemberAdd_FullMethodName, pb.Cluster_MemberPromote_FullMethodName,
		pb.Cluster_MemberUpdate_FullMethodName, pb.Cluster_MemberRemove_FullMethodName:
		return confirmedByHandler
	case pb.Maintenance_Status_FullMethodName, pb.Maintenance_Defragment_FullMethodName:
		return localOnly
	case pb.Cluster_MemberList_FullMethodName:
		if r, ok := req.(*pb.MemberListRequest); ok && !r.Linearizable {
			return localOnly
		}
	}
	switch {
	case strings.HasPrefix(method, "/etcdserverpb.Auth/"), usesLocks(method):
		return confirmedByHandler
	case !strings.HasPrefix(method, "/etcdserverpb."): // gRPC's health service, and services that do not exist
		return localOnly
	}
	return confirmedFirst
}

// confirmFor prepares the checks in the handler of one of etcd's methods.
func (s *Server) confirmFor(ctx context.Context, method string, req any) error {
	if authorityOf(method, req) != confirmedFirst {
		return nil
	}
	return toStatus(s.confirm(ctx, s.cfg.RequestTimeout))
}

// confirm returns once check sees every change of users, roles and alarms that was acknowledged before the call.
func (s *Server) confirm(ctx context.Context, timeout time.Duration) error {
	rctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return timeUp(s.cfg.Auth.Sync(rctx), rctx, ctx)
}

func (s *Server) isRootOnly(method string) bool {
	return slices.ContainsFunc(s.rootOnly, func(service string) bool { return strings.HasPrefix(method, service) })
}

// checkCall looks at what can be known of a call by its method and its metadata. req is nil for streams.
func (s *Server) checkCall(ctx context.Context, kind, method string, req any) error {
	if err := s.checkMetadata(ctx, kind); err != nil {
		return err
	}
	if err := s.loss.admit(ctx, method, req); err != nil {
		return err
	}
	if err := s.cfg.Guard.Admit(ctx, method, req); err != nil {
		return err
	}
	if s.isRootOnly(method) {
		return toStatus(s.checkRoot(ctx, method, req == nil))
	}
	if s.cfg.Cluster.IsLearner() && !servedByLearner(method, req) {
		return rpctypes.ErrGRPCNotSupportedForLearner
	}
	return s.confirmFor(ctx, method, req)
}

// checkMetadata looks at what etcd's clients send beside the request: the version of their API, and
// whether they would rather have an error than wait for a leader.
func (s *Server) checkMetadata(ctx context.Context, kind string) error {
	client := "unknown"
	if v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey); len(v) > 0 {
		client = v[0]
	}
	if !utf8.ValidString(client) {
		return rpctypes.ErrGRPCInvalidClientAPIVersion
	}
	s.metrics.countClient(kind, client)
	if requiresLeader(ctx) && s.cfg.Cluster.Leader() == 0 {
		return rpctypes.ErrGRPCNoLeader
	}
	return nil
}
