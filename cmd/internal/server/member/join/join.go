// Package join adds a node to a running cluster through the client API, for --join. It needs the role
// braid-join or root. Package peering then claims the member's id, as for a member that an operator has added.
//
// Each attempt decides from the member list alone, so it can be interrupted and repeated.
package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/endpoint"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/adminpb"
	"braid/gateway"
	"braid/internal/raftid"
	"braid/pd/membership"
)

const (
	// listTimeout bounds the wait for one endpoint, so that a hung member does not hide the others.
	listTimeout = 5 * time.Second
	// addTimeout bounds the wait for an addition. An accepted one continues.
	addTimeout    = 10 * time.Second
	retryInterval = 500 * time.Millisecond
	logInterval   = 10 * time.Second
	// settleTime is how long "unhealthy cluster" may only mean that a member, such as the previous joiner, is new.
	settleTime = 2 * membership.HealthInterval
)

// Joiner obtains a member id for a candidate.
type Joiner struct {
	Candidate
	Endpoints []string
	Connect   Connect
	// Check runs before anything is added. It returns an error if the node could not take part in the cluster.
	Check func(context.Context, Cluster) error
	// Patience is how long a cluster that has never responded is waited for. Other waits have no limit.
	Patience time.Duration
	Log      *zap.Logger

	passwordHint       string // what looks wrong with the password, if anything
	responded, checked bool
}

// Place is a member that has been added and waits for its node.
type Place struct {
	Cluster Cluster
	Member  raftid.StoreID
}

// refusal is an error that another attempt would repeat.
type refusal struct{ error }

func (r refusal) Unwrap() error { return r.error }

// Run returns once the cluster lists a member for the candidate.
func (j *Joiner) Run(ctx context.Context) (Place, error) {
	note, remind := rate.Sometimes{First: 1}, rate.Sometimes{Interval: logInterval}
	for began := time.Now(); ; {
		var problems []error
		settling := time.Since(began) < settleTime
		for _, url := range j.Endpoints {
			place, err := j.attempt(ctx, url)
			if _, refused := errors.AsType[refusal](err); refused {
				return place, fmt.Errorf("cannot join through %s: %w", url, err)
			}
			if err == nil {
				return place, nil
			}
			settling = settling && errors.Is(err, rpctypes.ErrGRPCUnhealthy)
			problems = append(problems, fmt.Errorf("%s: %s", url, status.Convert(err).Message()))
		}
		if ctx.Err() != nil {
			return Place{}, ctx.Err()
		}
		if !j.responded && time.Since(began) >= j.Patience {
			return Place{}, fmt.Errorf("cannot join: no member of --join has responded, and nothing was added: %w", errors.Join(problems...))
		}
		sometimes, level := &remind, zap.WarnLevel
		if settling {
			sometimes, level = &note, zap.InfoLevel
		}
		sometimes.Do(func() {
			j.Log.Log(level, "waiting for the cluster to add this member", zap.Duration("waited", time.Since(began)), zap.Error(errors.Join(problems...)))
		})
		if err := task.Sleep(ctx, retryInterval); err != nil {
			return Place{}, err
		}
	}
}

func (j *Joiner) attempt(ctx context.Context, url string) (Place, error) {
	var list *pb.MemberListResponse
	err := j.Connect.Call(ctx, url, listTimeout, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		list, err = pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		return err
	})
	if err != nil {
		return Place{}, j.classify(err)
	}
	j.responded = true
	cluster := clusterOf(list)
	member, err := j.find(list.Members)
	if err != nil {
		return Place{}, refusal{err}
	}
	if member == nil {
		member, err = j.add(ctx, url, cluster)
		if err != nil {
			return Place{}, err
		}
	}
	j.Log.Info("joining the cluster", zap.Stringer("local-member-id", raftid.StoreID(member.ID)), zap.String("cluster-id", fmt.Sprintf("%x", cluster.ID)))
	return Place{cluster, raftid.StoreID(member.ID)}, nil
}

// add requests a voter, which the cluster promotes once it has caught up. A learner would need the credentials again
// for its promotion, and would use up --max-learners if it died.
func (j *Joiner) add(ctx context.Context, url string, cluster Cluster) (added *pb.Member, err error) {
	var pd *adminpb.PDStatusResponse
	err = j.Connect.Call(ctx, url, listTimeout, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		pd, err = adminpb.NewAdminClient(conn).PDStatus(ctx, &adminpb.PDStatusRequest{})
		return err
	})
	if err != nil {
		return nil, j.classify(err)
	}
	if err := j.checkNotRemoved(pd.RemovedStores); err != nil {
		return nil, refusal{err}
	}
	if !j.checked {
		if err := j.Check(ctx, cluster); err != nil {
			return nil, refusal{fmt.Errorf("%w; nothing was added", err)}
		}
		j.checked = true
	}
	err = j.Connect.Call(ctx, url, addTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		resp, err := pb.NewClusterClient(conn).MemberAdd(metadata.AppendToOutgoingContext(ctx, gateway.JoinMetadata, "1", nameKey, j.Name), &pb.MemberAddRequest{PeerURLs: j.PeerURLs})
		added = resp.GetMember()
		return err
	})
	return added, j.classify(err)
}

// classify turns the errors that waiting cannot cure into refusals.
func (j *Joiner) classify(err error) error {
	text := status.Convert(err).Message()
	switch code := status.Code(err); {
	case code == codes.Unimplemented:
		return refusal{errors.New("it is not the client URL of a Braid member")}
	case text == rpctypes.ErrAuthFailed.Error():
		return refusal{fmt.Errorf("%s; %s", text, cmp.Or(j.passwordHint, "check --join-user and its password"))}
	case code == codes.PermissionDenied, text == rpctypes.ErrUserEmpty.Error(), text == rpctypes.ErrUserNotFound.Error():
		return refusal{fmt.Errorf("%s; --join-user or --join-cert must name a user with the root role, or with braid-join once \"braid roles enable\" has run", text)}
	case endpoint.Misconfigured(err):
		return refusal{fmt.Errorf("%s; check the scheme of --join, and --join-cacert and --join-cert", text)}
	case text == rpctypes.ErrMemberBadURLs.Error():
		return refusal{errors.New(text)}
	}
	return err
}
