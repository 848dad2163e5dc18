package statefulset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/member/join"
)

const (
	// listTimeout bounds the search for a member that responds. It is what a restart without a quorum loses.
	listTimeout = 3 * time.Second
	// changeTimeout bounds the wait for a membership change. An accepted one continues.
	changeTimeout = 10 * time.Second
	retryInterval = time.Second
)

// Connect dials a pod's client URL.
type Connect join.Connect

func (connect Connect) call(ctx context.Context, to Address, timeout time.Duration, fn func(context.Context, *grpc.ClientConn) error) error {
	return join.Connect(connect).Call(ctx, to.String(), timeout, fn)
}

// list asks the pods at once, and returns the first member list and the pod that sent it.
func (connect Connect) list(ctx context.Context, pods []Address) (*pb.MemberListResponse, Address, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		list *pb.MemberListResponse
		from Address
		err  error
	}
	results := make(chan result, len(pods))
	for _, pod := range pods {
		go func() {
			r := result{from: pod}
			r.err = connect.call(ctx, pod, listTimeout, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
				r.list, err = pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
				if err == nil && !sentBy(pod, r.list) {
					err = errors.New("another pod's member responded") // a stale DNS record
				}
				return err
			})
			results <- r
		}()
	}
	var first result
	var errs []error
	for range pods {
		if r := <-results; r.err != nil {
			errs = append(errs, fmt.Errorf("%s: %s", r.from.Pod(), status.Convert(r.err).Message()))
		} else if first.list == nil {
			first = r
			cancel()
		}
	}
	if first.list != nil {
		return first.list, first.from, nil
	}
	return nil, Address{}, errors.Join(errs...)
}

func sentBy(pod Address, list *pb.MemberListResponse) bool {
	return slices.ContainsFunc(list.Members, func(m *pb.Member) bool {
		return m.ID == list.Header.GetMemberId() && pod.ordinalOf(m.PeerURLs) == pod.Ordinal
	})
}

func (connect Connect) status(ctx context.Context, via Address) (st *adminpb.ClusterStatusResponse, err error) {
	err = connect.call(ctx, via, listTimeout, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		st, err = adminpb.NewAdminClient(conn).ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		return err
	})
	return st, err
}

func (connect Connect) remove(ctx context.Context, via Address, id uint64) error {
	return connect.call(ctx, via, changeTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewClusterClient(conn).MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
		return err
	})
}
