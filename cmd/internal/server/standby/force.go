package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/raise"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/standbypb"
	"braid/mvcc"
	"braid/pd/pdpb"
)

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
	resp := &standbypb.ForceResponse{Before: s.Report()}
	if err := s.listUnknownLeases(resp); err != nil {
		return nil, err
	}
	if resp.Revision = raisedRevision(v); !v.state.Forced {
		begin := func(v view) ([]pdpb.Setting, error) {
			v.state.SourceRevision = max(v.state.SourceRevision, resp.Before.SourceRevision)
			if err := v.state.BeginForce(req.SingleGroup || s.cfg.SingleGroup); err != nil || !s.refuses(v) {
				return nil, err
			}
			return nil, errOutdatedUsers
		}
		_, refused := begin(v)
		if refused != nil && refused != errOutdatedUsers { // a source that runs is the better reason
			return nil, refused
		}
		resp.Revision = raisedRevision(v)
		if resp.SourceError, err = s.checkSourceGone(ctx, v.state); err != nil || refused != nil || req.DryRun {
			return resp, cmp.Or(err, refused)
		}
		if _, err := s.store.update(ctx, begin); err != nil {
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
	err = errors.Join(s.convert(ctx, v.state), s.listUnknownLeases(resp))
	resp.Before.Revision, resp.Revision, resp.MultiGroup = v.state.LastRevision, int64(s.cfg.Cluster.Mark().Floor), s.cfg.Cluster.MultiGroup()
	return resp, err
}

const errOutdatedUsers standbypb.Refusal = "the standby has not got its source's current users, and once promoted it would admit " +
	"clients that the source refused, perhaps without any authentication: keep clients away from all members, restart one with " +
	"--standby-accept-outdated-users, repeat the command against it, and then set up users, roles and authentication again"

// raisedRevision is above every revision of the source that the standby has heard of (H7).
func raisedRevision(v view) int64 {
	return int64(raise.Above(max(cmp.Or(mvcc.Revision(v.state.LastRevision), v.revision), mvcc.Revision(v.state.SourceRevision)), time.Now()))
}

// unknownLeasesListed bounds the ids in a response.
const unknownLeasesListed = 10_000

// listUnknownLeases names the leases that a key has, and no listing of the source had (H8).
func (s *Service) listUnknownLeases(resp *standbypb.ForceResponse) error {
	leases, err := localLeases(s.cfg.Engine)
	maps.DeleteFunc(leases.TTL, func(_, ttl int64) bool { return ttl != unlisted })
	ids := slices.Sorted(maps.Keys(leases.TTL))
	resp.UnknownLeases, resp.UnknownLeaseIds, resp.AssumedTtl = int64(len(ids)), ids[:min(len(ids), unknownLeasesListed)], unlistedTTL
	return err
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
		case refusesLogin(err):
			return "", standbypb.Refusal(fmt.Sprintf("the source is running, but the standby cannot log in (%v): correct that, or stop it for good first%s", err, loginAdvice(err)))
		case !changes.Is(err, rpctypes.ErrNoLeader) || time.Since(began) > electionWait:
			others, refusal := s.checkOtherMembers(ctx, state)
			return strings.ToValidUTF8(err.Error()+others, "?"), cmp.Or(refusal, ctx.Err())
		}
		if err := task.Sleep(ctx, pollEvery); err != nil {
			return "", err
		}
	}
}

// checkOtherMembers asks the addresses that the source advertised and --standby-of lacks. They may belong to another
// cluster by now, so only a response with the source's id counts.
func (s *Service) checkOtherMembers(ctx context.Context, state *standbypb.State) (failure string, err error) {
	cfg := s.cfg.Source
	cfg.Endpoints = slices.DeleteFunc(slices.Clone(state.SourceUrls), func(url string) bool {
		scheme, _, _ := strings.Cut(url, "://") // a password that is meant for TLS must not go without it
		return slices.Contains(s.cfg.Source.Endpoints, url) || !strings.HasPrefix(s.cfg.Source.Endpoints[0], scheme+"://")
	})
	if len(cfg.Endpoints) == 0 {
		return "", nil
	}
	source, err := changes.Open(cfg)
	if err != nil {
		return "", err
	}
	defer source.Close()
	source.Expect(state.SourceCluster)
	head, err := source.Head(ctx)
	if err != nil {
		return "; " + err.Error(), nil
	}
	return "", standbypb.Refusal(fmt.Sprintf("the source is running, at revision %d, on one of %s, which --standby-of lacks: "+
		"add them and promote without --force, or stop it for good first", head, strings.Join(cfg.Endpoints, ",")))
}

// finishForce retires the leases, raises the revision, compacts there, and promotes (H7). Each step can be repeated by the next leader.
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
	err = w.retireLeases(ctx)
	if err != nil {
		return err
	}
	if int64(w.applied()) <= state.LastRevision { // otherwise an earlier attempt has raised it
		err = w.write(ctx, nil, mvcc.Revision(raisedRevision(view{state: state})), true)
		if err != nil {
			return err
		}
	}
	raised := w.applied()
	if err := s.compact(ctx, raised); err != nil {
		return err
	}
	if _, err = s.store.edit(ctx, func(state *standbypb.State) error { state.Phase = standbypb.Phase_PROMOTED; return nil }); err == nil {
		s.cfg.Logger.Warn("promoted the standby by force; later writes of the source are lost",
			zap.Int64("last-source-revision", state.LastRevision), zap.Int64("revision", int64(raised)))
	}
	return err
}
