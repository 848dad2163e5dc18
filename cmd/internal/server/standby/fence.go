package standby

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/standbypb"
)

// The fence is a CORRUPT alarm on the source, which is replicated and stops writes, compaction and lease expiry.
// NOSPACE would let deletions and expiry pass. Each attempt has its own alarm, so that a delayed request for one
// attempt cannot lift the fence of another (H5).

func listAlarms(ctx context.Context, source *changes.Source) (raised []*pb.AlarmMember, err error) {
	err = source.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		resp, err := pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
		raised = resp.GetAlarms()
		return err
	})
	return raised, err
}

// setFence raises or disarms an attempt's alarms.
//
// etcd 3.5 obeys only the type of alarm that last appeared, and none after a type has disappeared. A put that reaches
// its quota would lift the fence, so there a NOSPACE alarm of the attempt comes first and goes last.
func setFence(ctx context.Context, source *changes.Source, attempt uint64, raise bool) error {
	return source.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		client := pb.NewMaintenanceClient(conn)
		member, err := client.Status(ctx, &pb.StatusRequest{}) // also checks the cluster id before anything is changed
		if err != nil {
			return err
		}
		action, types := pb.AlarmRequest_DEACTIVATE, []pb.AlarmType{pb.AlarmType_CORRUPT, pb.AlarmType_NOSPACE}
		if raise {
			action, types = pb.AlarmRequest_ACTIVATE, types[:1]
			if member.StorageVersion == "" || strings.HasPrefix(member.StorageVersion, "3.5.") { // as with any member on 3.5
				types = []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT}
			}
		}
		for _, t := range types {
			if _, err := client.Alarm(ctx, &pb.AlarmRequest{Action: action, MemberID: attempt, Alarm: t}); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkMayFence makes a request that needs root and changes nothing. Braid also lets the role braid-backup follow it,
// which cannot raise the fence. etcd lets only root follow.
func checkMayFence(ctx context.Context, source *changes.Source) error {
	etcd, err := source.IsEtcd(ctx)
	if etcd || err != nil {
		return err
	}
	return source.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NONE})
		return err
	})
}

// refusesWrites tries a write that can change nothing: no lease has the id 0.
func refusesWrites(ctx context.Context, source *changes.Source) (refused bool, err error) {
	err = source.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewLeaseClient(conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{})
		if refused = changes.Is(err, rpctypes.ErrCorrupt); refused || changes.Is(err, rpctypes.ErrLeaseNotFound) {
			return nil
		}
		return err
	})
	return refused, err
}

// disarm lifts the fences of the aborted attempts. state must be committed.
func disarm(ctx context.Context, source *changes.Source, state *standbypb.State) error {
	raised, err := listAlarms(ctx, source)
	for _, a := range raised {
		if err == nil && slices.Contains(state.Aborted, a.MemberID) {
			err = setFence(ctx, source, a.MemberID, false)
		}
	}
	return err
}

// abort commits the end of an attempt, and only then lifts its fence (H5).
func (s *Service) abort(ctx context.Context, req *standbypb.AbortRequest) (*standbypb.AbortResponse, error) {
	resp := &standbypb.AbortResponse{}
	state, err := s.store.edit(ctx, func(state *standbypb.State) error {
		before := state.Phase
		state.Abort(req.Attempt)
		if resp.Aborted = state.Phase != before; req.SwitchedBack && state.Attempt == 0 {
			state.ClientsSwitched = false
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if resp.State = state; !mayDisarm(state) {
		return resp, nil
	}
	source, err := s.openSource(state)
	if err == nil {
		err = errors.Join(disarm(ctx, source, state), source.Close())
	}
	if err != nil {
		resp.DisarmError = describe(err)
	}
	return resp, nil
}

// mayDisarm is false once the promotion is decided: any alarm that is left then helps to keep the source fenced.
func mayDisarm(state *standbypb.State) bool {
	return len(state.GetAborted()) > 0 && !state.Writable() && !state.Forced
}

// Abort implements standbypb.StandbyServer.
func (s *Service) Abort(ctx context.Context, req *standbypb.AbortRequest) (*standbypb.AbortResponse, error) {
	resp, err := s.abort(ctx, req)
	return resp, toStatus(err)
}

// recheckAlarmsEvery is how often the leader looks for an alarm that a delayed request has raised.
const recheckAlarmsEvery = 5 * time.Second

// superviseFence makes the leader return the source to service when a cut-over has lost its command and its member.
// An abort is safe at any time, so a timeout may cause it.
func (s *Service) superviseFence(ctx context.Context) {
	var running uint64
	var since, logged, clean time.Time
	for task.Sleep(ctx, time.Second) == nil {
		v, err := s.store.local()
		if err != nil || v.state == nil {
			continue // Run reports the error
		}
		if v.state.Attempt != running {
			running, since, clean = v.state.Attempt, time.Now(), time.Time{}
		}
		expired := v.state.Phase == standbypb.Phase_CUTOVER && time.Since(since) > time.Duration(v.state.FenceTimeoutMs)*time.Millisecond
		if !s.leading() || !expired && (!mayDisarm(v.state) || time.Since(clean) < recheckAlarmsEvery) {
			continue
		}
		attempt := running
		if expired {
			s.cfg.Logger.Warn("aborting a cut-over that has exceeded its fence timeout", zap.String("attempt", fmt.Sprintf("%x", running)))
		} else {
			attempt = v.state.Aborted[len(v.state.Aborted)-1]
		}
		resp, err := s.abort(ctx, &standbypb.AbortRequest{Attempt: attempt})
		if err == nil && resp.DisarmError != "" {
			err = errors.New(resp.DisarmError)
		}
		if err == nil {
			clean = time.Now()
		} else if ctx.Err() == nil && time.Since(logged) > time.Minute {
			logged = time.Now()
			s.cfg.Logger.Warn("failed to check that the source has no alarm of an aborted cut-over; retrying", zap.Error(err))
		}
	}
}
