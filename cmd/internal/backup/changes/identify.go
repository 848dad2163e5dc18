package changes

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// ErrNamespace reports an endpoint that adds a prefix to keys. It strips that from events and not from snapshots, so a
// copy would have keys under two names.
var ErrNamespace = errors.New("it is a proxy with a key namespace, which snapshots ignore: name the cluster's members instead")

// checkNamespace compares the empty key, which a cluster refuses and a namespace makes valid. Unlike a comparison of
// a snapshot with events, this needs no keys (H12).
func (m *member) checkNamespace(ctx context.Context) error {
	_, err := pb.NewKVClient(m.conn).Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{{}}})
	switch rpctypes.Error(err) {
	case nil:
		return ErrNamespace
	case rpctypes.ErrEmptyKey:
		return nil
	case rpctypes.ErrNoSpace: // etcd 3.5 may check its quota first, and a full source must remain readable
		return nil
	}
	return err
}

// OnlyOtherClusters reports whether each endpoint in a request's failure belongs to another cluster. One that is
// unreachable, or denies the request, may still be the source.
func OnlyOtherClusters(err error) bool {
	if failures, ok := errors.AsType[*Failures](err); ok {
		return !slices.ContainsFunc(failures.Members, func(e error) bool { return !errors.Is(e, ErrOtherCluster) })
	}
	return errors.Is(err, ErrOtherCluster)
}

// Skipped returns the endpoints that reported another cluster when they were last checked.
func (s *Source) Skipped() (endpoints []string) {
	for _, m := range s.members {
		if m.foreign.Load() {
			endpoints = append(endpoints, m.endpoint)
		}
	}
	return endpoints
}

// anonymous marks the context of a request that neither sends a token nor logs in.
type anonymous struct{}

// checkDenier returns ErrOtherCluster if a member that has denied a request is known not to be the source. A denial
// has no header, and only older releases list their members without credentials. etcd's proxy lists them without a header.
func (m *member) checkDenier(ctx context.Context) error {
	if m.source.Cluster() == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, anonymous{}, true), m.source.cfg.Timeout)
	defer cancel()
	members, err := pb.NewClusterClient(m.conn).MemberList(ctx, &pb.MemberListRequest{})
	header := members.GetHeader()
	if needsLogin(err) {
		header, _ = m.watchHeader(ctx) // without a header, the denial stands
	}
	return m.source.checkHeader(header)
}

// watchHeader returns the header of the first response to a watch, which a member sends even if it denies the watch.
// It reads no events, so it is safe with any release. The stream ends with ctx.
func (m *member) watchHeader(ctx context.Context) (*pb.ResponseHeader, error) {
	stream, err := pb.NewWatchClient(m.conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: probeKey}}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
		return nil, err
	}
	resp, err := stream.Recv()
	return resp.GetHeader(), err
}
