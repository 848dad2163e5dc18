package standby

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"

	"go.uber.org/zap"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/raise"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/standbypb"
	"braid/gateway/auth"
	"braid/mvcc"
)

// poll is what one member has learned from the source. Every member asks for itself and in every phase, so that
// neither a failed follower nor a lost quorum keeps it from learning that its users are outdated (H10).
type poll struct {
	// err is why the last request failed. An unreachable source changes nothing else.
	err error
	// responded says that users and head were read, at some time.
	responded bool
	users     auth.State
	head      mvcc.Revision
	// least is the oldest state of the users that admits no more than the source does.
	least auth.State
	// unrecorded says that least is new, and the replicated state may not reflect it yet.
	unrecorded bool
	// unverified says that least was learned without the source's cluster id, as while a restart replays the log.
	unverified bool
	// headUnverified says the same of head. It stands until the source responds, because a forced promotion may safely
	// raise the revision too far, but not too little.
	headUnverified bool
}

// unreachableUsers is later than any state that the standby can copy.
var unreachableUsers = auth.State{Enabled: true, Revision: math.MaxUint64}

var errUsersFell = errors.New("their revision has fallen")

// next returns the poll after one more request. local is the state of the standby's users before that, and
// identified says whether it knew the source's cluster id.
func (p poll) next(identified bool, local, remote auth.State, head mvcc.Revision, err error) *poll {
	if p.unverified && identified && errors.Is(err, changes.ErrOtherCluster) {
		// It may have been that cluster which responded before. Only a reason to refuse clients is kept.
		p = poll{least: p.least, unrecorded: p.unrecorded, unverified: true}
		if changes.OnlyOtherClusters(err) {
			p = poll{}
		}
	}
	if err == nil || refusesLogin(err) {
		p.unverified = !identified
	}
	before := p.least
	switch p.err = err; {
	case refusesLogin(err):
		p.least = unreachableUsers
	case err != nil:
	case !remote.Enabled: // the source admits everybody
		p.least = auth.State{}
	case remote.Before(local):
		p.least, p.err = unreachableUsers, fmt.Errorf("%w from %d to %d", errUsersFell, local.Revision, remote.Revision)
	default:
		p.least = remote
	}
	if err == nil {
		if identified && p.headUnverified {
			p.head = 0 // the read is linearizable, so it covers any revision that the source reported earlier
		}
		p.headUnverified = !identified
		p.responded, p.users, p.head = true, remote, max(p.head, head)
	}
	p.unrecorded = local.Before(p.least) && (p.unrecorded || p.least != before)
	return &p
}

// outdated reports whether the users in v may admit a client that the source refuses. Before its first snapshot a
// standby has no users, which is safe only if the source is known to have authentication off.
func (p *poll) outdated(v view) bool {
	return p.unknown(v) || v.state.UsersUnsafe || p.least.Enabled && auth.StateOf(v.settings).Before(p.least)
}

// unknown reports whether the standby has nothing from its source yet, not even a refusal.
func (p *poll) unknown(v view) bool {
	return v.state.SourceCluster == 0 && !v.state.UsersUnsafe && !p.responded && !p.least.Enabled
}

// cause says why the users in v are outdated.
func (p *poll) cause(v view) string {
	switch {
	case refusesLogin(p.err):
		return "the source refuses the standby's login: correct --standby-user or --standby-cert"
	case errors.Is(p.err, errUsersFell):
		return "the source's users are older than the standby's, as after a restore"
	case p.err != nil:
		return "the source is unreachable: bring it back, or see --standby-accept-outdated-users"
	case v.state.Phase == standbypb.Phase_FAILED:
		return "the standby has stopped following for good"
	}
	return "the standby is still copying or confirming them"
}

// current reports whether the last request found the users in v.
func (p *poll) current(v view) bool { return p.err == nil && p.users == auth.StateOf(v.settings) }

// refuses reports whether this member must refuse its clients.
func (s *Service) refuses(v view) bool {
	return !s.cfg.AcceptOutdatedUsers && s.polled.Load().outdated(v)
}

// pollSource runs until the standby's promotion is decided.
func (s *Service) pollSource(ctx context.Context) {
	tried := sync.OnceFunc(func() { close(s.firstPoll) })
	defer tried()
	var source *changes.Source
	for ctx.Err() == nil {
		known := s.cfg.Cluster.Directory() != nil
		v, err := s.store.local()
		switch {
		case !known:
			_ = task.Sleep(ctx, pollEvery) // the loop's condition sees the end of ctx
			continue
		case err != nil || v.state.Writable() || v.state.Forced:
			return // Run reports the error, and Admit refuses
		case source == nil:
			if source, err = s.openSource(v.state); err != nil {
				return // the replicated state still applies
			}
			defer source.Close()
		}
		source.Expect(v.state.SourceCluster)
		var remote auth.State
		head, err := source.Head(ctx) // etcd 3.7 reports its auth status without credentials
		if err == nil {
			remote, err = source.AuthState(ctx)
		}
		p := s.polled.Load().next(v.state.SourceCluster != 0, auth.StateOf(v.settings), remote, head, err)
		s.polled.Store(p)
		s.endOutdatedStreams()
		tried()
		if err := s.record(ctx, v, p); err == nil {
			recorded := *p
			recorded.unrecorded = false
			s.polled.Store(&recorded)
		} else if !errors.Is(err, auth.ErrOvertaken) && ctx.Err() == nil {
			s.cfg.Logger.Warn("failed to record whether the standby has its source's users; retrying", zap.Error(err))
		}
		wait, cancel := context.WithTimeout(ctx, usersEvery)
		_ = s.cfg.Settings.WaitSettings(wait, v.fence+1) // new users need a poll at once; a timeout is the usual end
		cancel()
	}
}

// record shares a poll with the other members and with later runs. v is the view from before the poll, so the commit
// fails if anybody has recorded something newer. A member records a refusal only once, because its own credentials may
// be wrong while the others' work.
func (s *Service) record(ctx context.Context, v view, p *poll) error {
	state := v.state
	wasUnsafe, knownHead := state.UsersUnsafe, state.SourceRevision
	if p.err == nil && !auth.StateOf(v.settings).Before(p.least) {
		state.UsersUnsafe = false
	} else if p.unrecorded || p.err == nil {
		state.UsersUnsafe = true
	}
	// A forced promotion makes up for ordinary lag, but not for a source whose revision was raised.
	if state.SourceCluster != 0 && int64(p.head) > max(knownHead, int64(s.cfg.Cluster.Mark().Rev))+raise.Step/100 {
		state.SourceRevision = int64(p.head)
	}
	// News is committed even if the flag is set, which voids an older poll that is about to clear it.
	if !p.unrecorded && state.UsersUnsafe == wasUnsafe && state.SourceRevision == knownHead {
		return nil
	}
	err := s.store.commit(ctx, v, nil)
	if err == nil && state.UsersUnsafe && !wasUnsafe {
		s.cfg.Logger.Warn("standby refuses clients until it has its source's current users", zap.Error(p.err))
	}
	return err
}
