package gateway

import (
	"context"
	"errors"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"google.golang.org/grpc/status"

	"braid/gateway/auth"
	"braid/pd/pdpb"
	"braid/router"
)

// Membership changes the cluster's members. A method returns once Cluster.Members shows the change
// on this node, or with a pdpb.Refusal if it changed nothing. A change may complete after ctx has
// ended. Peer URLs arrive validated and sorted. A method must call router.CheckPermit before it changes anything,
// and may call router.Progress to outlast the request timeout.
type Membership interface {
	AddMember(ctx context.Context, peerURLs []string, learner bool) (id uint64, err error)
	PromoteMember(ctx context.Context, id uint64) error
	UpdateMember(ctx context.Context, id uint64, peerURLs []string) error
	RemoveMember(ctx context.Context, id uint64) error
}

func parsePeerURLs(list []string) ([]string, error) {
	urls, err := types.NewURLs(list)
	if err != nil || !pdpb.PeerURLsFit(list) {
		return nil, rpctypes.ErrGRPCMemberBadURLs
	}
	return urls.StringSlice(), nil
}

func (c *clusterServer) MemberAdd(ctx context.Context, r *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	urls, err := parsePeerURLs(r.PeerURLs)
	if err != nil {
		return nil, err
	}
	added := &pb.Member{PeerURLs: urls, IsLearner: r.IsLearner}
	permitted := asks.admin
	if IsJoin(ctx) && !r.IsLearner { // no quorum counts such a member before it has started and caught up
		permitted = rootOr(auth.Join)
	}
	members, err := c.change(ctx, permitted, func(ctx context.Context, m Membership) (err error) {
		added.ID, err = m.AddMember(ctx, urls, r.IsLearner)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &pb.MemberAddResponse{Header: c.s.header.bare(), Member: added, Members: members}, nil
}

func (c *clusterServer) MemberPromote(ctx context.Context, r *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	members, err := c.change(ctx, asks.admin, func(ctx context.Context, m Membership) error { return m.PromoteMember(ctx, r.ID) })
	if err != nil {
		c.s.metrics.promoteFailures.WithLabelValues(failureLabel(err)).Inc()
		return nil, err
	}
	c.s.metrics.promotions.Inc()
	return &pb.MemberPromoteResponse{Header: c.s.header.bare(), Members: members}, nil
}

// failureLabel is the text of one of etcd's errors. Other texts are unbounded in number.
func failureLabel(err error) string {
	if text := status.Convert(err).Message(); strings.HasPrefix(text, "etcdserver: ") {
		return text
	}
	return "other"
}

// MemberUpdate validates the URLs, which etcd leaves to its client.
func (c *clusterServer) MemberUpdate(ctx context.Context, r *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	urls, err := parsePeerURLs(r.PeerURLs)
	if err != nil {
		return nil, err
	}
	members, err := c.change(ctx, asks.admin, func(ctx context.Context, m Membership) error { return m.UpdateMember(ctx, r.ID, urls) })
	if err != nil {
		return nil, err
	}
	return &pb.MemberUpdateResponse{Header: c.s.header.bare(), Members: members}, nil
}

func (c *clusterServer) MemberRemove(ctx context.Context, r *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	members, err := c.change(ctx, asks.admin, func(ctx context.Context, m Membership) error { return m.RemoveMember(ctx, r.ID) })
	if err != nil {
		return nil, err
	}
	// A member that removed itself may never receive the table without it.
	members = slices.DeleteFunc(slices.Clone(members), func(m *pb.Member) bool { return m.ID == r.ID })
	return &pb.MemberRemoveResponse{Header: c.s.header.bare(), Members: members}, nil
}

// authorizeChange checks the sender, and returns the context for the change. As in etcd, a cluster without a
// quorum still says why it refuses. So if the settings cannot be confirmed soon, the local ones admit the request,
// and the context's permit confirms them before anything is proposed.
func (c *clusterServer) authorizeChange(ctx context.Context, permitted func(asks) error) (context.Context, error) {
	switch err := c.s.confirm(ctx, c.s.cfg.ElectionTimeout); {
	case errors.Is(err, rpctypes.ErrGRPCTimeout):
		ctx = router.WithPermit(ctx, func(ctx context.Context, _ pdpb.Fence) (pdpb.Fence, error) {
			return pdpb.AnyFence, c.s.confirmed(ctx, permitted)
		})
	case err != nil:
		return nil, err
	}
	return ctx, c.s.check(ctx, permitted)
}

// change runs a permitted change and returns the members after it.
func (c *clusterServer) change(ctx context.Context, permitted func(asks) error, do func(context.Context, Membership) error) ([]*pb.Member, error) {
	cfg := &c.s.cfg
	ctx, err := c.authorizeChange(ctx, permitted)
	if err != nil {
		return nil, toStatus(err)
	}
	rctx, cancel := router.WithIdleTimeout(ctx, cfg.RequestTimeout)
	defer cancel()
	if err := do(rctx, cfg.Membership); err != nil {
		return nil, toStatus(timeUp(err, rctx, ctx))
	}
	members, err := cfg.Cluster.Members(ctx, false)
	return members, toStatus(err)
}

// servedByLearner is etcd's list of what a learner member serves. req is nil for streams.
func servedByLearner(method string, req any) bool {
	if r, ok := req.(*pb.RangeRequest); ok {
		return r.Serializable
	}
	return method == pb.Maintenance_Status_FullMethodName || method == pb.Maintenance_Snapshot_FullMethodName
}
