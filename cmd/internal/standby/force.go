package standby

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"

	"braid/cmd/internal/rescue/changes"
	"braid/cmd/internal/standby/standbypb"
	"braid/cmd/internal/task"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// forceBump puts a forced cluster above any revision that clients may have seen on the source (U2).
const forceBump = 1_000_000_000

// Force implements standbypb.StandbyServer. It only records the decision; the leader carries it out.
func (s *Service) Force(ctx context.Context, req *standbypb.ForceRequest) (*standbypb.ForceResponse, error) {
	resp, err := s.force(ctx, req)
	return resp, toStatus(err)
}

func (s *Service) force(ctx context.Context, req *standbypb.ForceRequest) (*standbypb.ForceResponse, error) {
	v, err := s.store.confirmed(ctx)
	if err != nil {
		return nil, err
	}
	s.askLeader(ctx)
	resp := &standbypb.ForceResponse{Before: s.Report(), Revision: cmp.Or(v.state.LastRevision, int64(v.revision)) + forceBump}
	if !v.state.Forced {
		begin := func(state *standbypb.State) error { return state.BeginForce(req.SingleGroup || s.cfg.SingleGroup) }
		if err := begin(v.state); err != nil {
			return nil, err
		}
		if resp.SourceError, err = s.checkSourceGone(ctx, v.state); err != nil || req.DryRun {
			return resp, err
		}
		if _, err := s.store.edit(ctx, begin); err != nil {
			return nil, err
		}
	} else if req.DryRun {
		return resp, nil
	}
	for {
		if v, err = s.store.local(); err != nil {
			return nil, err
		}
		if v.state.Writable() {
			break
		}
		if err := s.cfg.Settings.WaitSettings(ctx, v.fence+1); err != nil {
			return nil, fmt.Errorf("the promotion is decided, and completes when the standby has a leader: %w", err)
		}
	}
	err = s.convert(ctx, v.state)
	resp.Before.Revision, resp.Revision, resp.MultiGroup = v.state.LastRevision, v.state.LastRevision+forceBump, s.cfg.Cluster.MultiGroup()
	return resp, err
}

// electionWait is how long a source without a leader gets to elect one.
const electionWait = 5 * time.Second

// checkSourceGone refuses if the source seems to run, and otherwise returns how it fails. That proves nothing, so the
// operator must see it and decide.
func (s *Service) checkSourceGone(ctx context.Context, state *standbypb.State) (failure string, err error) {
	source, err := s.openSource(state)
	if err != nil {
		return "", err
	}
	defer source.Close()
	for began := time.Now(); ; {
		head, err := source.Head(ctx)
		switch {
		case err == nil:
			return "", standbypb.Refusal(fmt.Sprintf("the source is running, at revision %d: promote without --force, or stop it for good first", head))
		case changes.Denied(err) || strings.Contains(err.Error(), "tls: "): // gRPC keeps only the text of a failed handshake
			return "", standbypb.Refusal(fmt.Sprintf("the source is running, but the standby cannot log in (%v): correct that, or stop it for good first", err))
		case !changes.Is(err, rpctypes.ErrNoLeader) || time.Since(began) > electionWait:
			return strings.ToValidUTF8(err.Error(), "?"), ctx.Err()
		}
		if err := task.Sleep(ctx, pollEvery); err != nil {
			return "", err
		}
	}
}

// finishForce raises the revision, compacts there, and promotes (H7). Each step can be repeated by the next leader.
func (s *Service) finishForce(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	w, err := newWriter(ctx, &s.cfg, s.store, func(state *standbypb.State) bool { return state.Phase == standbypb.Phase_FORCING })
	if err != nil {
		return err
	}
	// No import of a follower can be ordered after the change of phase, so the revision is final.
	state, err := s.store.update(ctx, func(v view) ([]pdpb.Setting, error) {
		v.state.LastRevision = cmp.Or(v.state.LastRevision, int64(v.revision))
		return nil, nil
	})
	if err != nil {
		return err
	}
	raised := mvcc.Revision(state.LastRevision + forceBump)
	if err := w.write(ctx, nil, raised, true); err != nil {
		return err
	}
	if err := s.compact(ctx, raised); err != nil {
		return err
	}
	if _, err = s.store.edit(ctx, func(state *standbypb.State) error { state.Phase = standbypb.Phase_PROMOTED; return nil }); err == nil {
		s.cfg.Logger.Warn("promoted the standby by force; later writes of the source are lost",
			zap.Int64("last-source-revision", state.LastRevision), zap.Int64("revision", int64(raised)))
	}
	return err
}
