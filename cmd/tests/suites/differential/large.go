package main

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"braid/cmd/tests/largecluster"
)

// requestsPerTurn is how many requests in a row go to one member, which must know its own writes at once.
const requestsPerTurn = 3

// startLarge starts the large cluster. Requests go to its member without replicas until rotate is called.
func startLarge(ctx context.Context, name, bin, dir string, args ...string) (*Target, error) {
	t, err := startMembers(ctx, name, bin, dir, largecluster.Members, append(largecluster.Flags(splitKeys), args...)...)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	t.layout, err = largecluster.Arrange(ctx, t.cluster)
	if err != nil {
		return nil, errors.Join(err, t.close())
	}
	t.node = t.layout.Drained
	return t, nil
}

// rotate sends the next requests to the member whose turn it is.
func (t *Target) rotate(turn int) {
	if t.layout != nil {
		t.node, t.mayLag = t.layout.Turn(turn)[0], true
	}
}

// checkLayout reports a large cluster whose members no longer have their roles.
func (t *Target) checkLayout(ctx context.Context) error {
	if t.layout == nil {
		return nil
	}
	return t.layout.Check(ctx)
}

// catchUp makes a member learn of the writes that others have acknowledged. A member of etcd promises that only after
// a linearizable request, while the reference, which is alone, always knows everything.
func catchUp(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}}, grpc.WaitForReady(true))
	return err
}

// linearizable reports whether a member of etcd consults its leader before it responds.
func linearizable(m proto.Message) bool {
	switch r := m.(type) {
	case *pb.RangeRequest:
		return !r.Serializable
	case *pb.TxnRequest:
		return slices.ContainsFunc(slices.Concat(r.Success, r.Failure), func(op *pb.RequestOp) bool {
			return !op.GetRequestRange().GetSerializable()
		})
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.CompactionRequest, *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest:
		return true
	}
	return false
}

// hideOtherMembers makes a response comparable with that of the reference, which has one member.
func (t *Target) hideOtherMembers(m proto.Message) {
	switch r := m.(type) {
	case *pb.StatusResponse:
		if r.Leader != 0 {
			r.Leader = r.Header.GetMemberId()
		}
	case *pb.MemberListResponse:
		if len(r.Members) == largecluster.Members {
			r.Members = slices.DeleteFunc(r.Members, func(m *pb.Member) bool { return m.ID != r.Header.GetMemberId() })
		}
		if len(r.Members) == 1 && r.Members[0].Name == t.node.Name {
			r.Members[0].Name = t.cluster.Nodes[0].Name
		}
	}
}
