package standby

import (
	"cmp"
	"context"
	"fmt"

	"go.uber.org/zap"

	"braid/cmd/internal/rescue/changes"
	"braid/cmd/internal/standby/standbypb"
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
		if err := s.checkSourceGone(ctx, v.state); err != nil || req.DryRun {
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

// checkSourceGone refuses if the source shows that it has a quorum. Silence proves nothing; the operator must know.
func (s *Service) checkSourceGone(ctx context.Context, state *standbypb.State) error {
	source, err := s.openSource(state)
	if err != nil {
		return err
	}
	defer source.Close()
	head, err := source.Head(ctx)
	if err == nil {
		return standbypb.Refusal(fmt.Sprintf("the source is running, at revision %d: promote without --force, or stop it for good first", head))
	}
	if changes.Denied(err) {
		return standbypb.Refusal(fmt.Sprintf("the source is running, and refuses the standby's credentials (%v): correct them, or stop it for good first", err))
	}
	return ctx.Err()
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
