package locks

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Observe implements v3electionpb.ElectionServer. Stop does not wait for it, because a send can block.
func (s *Service) Observe(req *v3electionpb.LeaderRequest, stream v3electionpb.Election_ObserveServer) error {
	ctx, cancel := until(stream.Context(), s.stopping)
	defer cancel()
	o := &observer{s: s, prefix: prefixOf(req.Name), stream: stream}
	err := o.followLeader(ctx)
	for err == nil || errors.Is(err, rpctypes.ErrCompacted) {
		err = o.followLeader(ctx)
	}
	if stream.Context().Err() != nil {
		return stream.Context().Err()
	}
	if s.stopping.Err() != nil {
		return rpctypes.ErrGRPCStopped
	}
	if err = withTemporaryCode(err); status.Code(err) == codes.Unavailable {
		return err
	}
	return nil // etcd ends a refused observation without an error
}

// observer is one Observe call.
type observer struct {
	s      *Service
	prefix string
	stream v3electionpb.Election_ObserveServer
}

// followLeader sends the values of the current leader, or else of the next one, until its key is deleted.
func (o *observer) followLeader(ctx context.Context) error {
	oldest, err := o.s.cfg.KV.Get(ctx, o.prefix, clientv3.WithFirstCreate()...)
	if err != nil {
		return err
	}
	leader := &v3electionpb.LeaderResponse{Header: oldest.Header}
	if len(oldest.Kvs) > 0 {
		leader.Kv = oldest.Kvs[0]
	} else if leader, err = o.awaitLeader(ctx, oldest.Header.Revision); err != nil {
		return err
	}
	if err := o.stream.Send(leader); err != nil {
		return err
	}
	return o.s.watch(ctx, string(leader.Kv.Key), leader.Header.Revision, func(header *pb.ResponseHeader, e *clientv3.Event) (bool, error) {
		if e.Type == mvccpb.Event_DELETE {
			return true, nil
		}
		return false, o.stream.Send(leaderAt(header, e.Kv))
	})
}

// awaitLeader returns the first key that is put after a revision at which there was none.
func (o *observer) awaitLeader(ctx context.Context, after int64) (leader *v3electionpb.LeaderResponse, err error) {
	err = o.s.watch(ctx, o.prefix, after, func(header *pb.ResponseHeader, e *clientv3.Event) (bool, error) {
		leader = leaderAt(header, e.Kv)
		return true, nil
	}, clientv3.WithPrefix(), clientv3.WithFilterDelete())
	return leader, err
}

// leaderAt names the revision of a put. At that of its watch response, the key may be gone.
func leaderAt(header *pb.ResponseHeader, put *mvccpb.KeyValue) *v3electionpb.LeaderResponse {
	header = proto.CloneOf(header)
	header.Revision = put.ModRevision
	return &v3electionpb.LeaderResponse{Header: header, Kv: put}
}
