package standby

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/internal/rescue/changes"
	"braid/cmd/internal/standby/standbypb"
	"braid/cmd/internal/task"
)

// The fence is a CORRUPT alarm on the source, which is replicated and stops writes, compaction and lease expiry.
// NOSPACE would let deletions and expiry pass. Each attempt has its own alarm, so that a delayed request for one
// attempt cannot lift the fence of another (H5).

func alarm(ctx context.Context, source *changes.Source, action pb.AlarmRequest_AlarmAction, attempt uint64) (members []uint64, err error) {
	err = source.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		// The read checks the cluster id before anything is changed.
		if _, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{}); err != nil {
			return err
		}
		resp, err := pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: action, MemberID: attempt, Alarm: pb.AlarmType_CORRUPT})
		for _, a := range resp.GetAlarms() {
			members = append(members, a.MemberID)
		}
		return err
	})
	return members, err
}

// disarm lifts the fences of the aborted attempts. state must be committed.
func disarm(ctx context.Context, source *changes.Source, state *standbypb.State) error {
	raised, err := alarm(ctx, source, pb.AlarmRequest_GET, 0)
	for _, attempt := range raised {
		if err == nil && slices.Contains(state.Aborted, attempt) {
			_, err = alarm(ctx, source, pb.AlarmRequest_DEACTIVATE, attempt)
		}
	}
	return err
}

// abort commits the end of an attempt, and only then lifts its fence (H5).
func (s *Service) abort(ctx context.Context, attempt uint64) (*standbypb.AbortResponse, error) {
	state, err := s.store.edit(ctx, func(state *standbypb.State) error { state.Abort(attempt); return nil })
	if err != nil {
		return nil, err
	}
	resp := &standbypb.AbortResponse{State: state}
	if !mayDisarm(state) {
		return resp, nil
	}
	source, err := s.openSource(state)
	if err == nil {
		err = errors.Join(disarm(ctx, source, state), source.Close())
	}
	if err != nil {
		resp.DisarmError = strings.ToValidUTF8(err.Error(), "?")
	}
	return resp, nil
}

// mayDisarm is false once the promotion is decided: any alarm that is left then helps to keep the source fenced.
func mayDisarm(state *standbypb.State) bool {
	return len(state.GetAborted()) > 0 && !state.Writable() && !state.Forced
}

// Abort implements standbypb.StandbyServer.
func (s *Service) Abort(ctx context.Context, req *standbypb.AbortRequest) (*standbypb.AbortResponse, error) {
	resp, err := s.abort(ctx, req.Attempt)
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
		resp, err := s.abort(ctx, attempt)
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
