package members

import (
	"context"
	"slices"
	"time"

	"braid/cmd/internal/base/task"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// sharePoll is how often the scheduler is asked about a promotion.
const sharePoll = time.Second

// OwnShare is closed if the local member may serve as a voter although the table has not finished its promotion.
func (s *Service) OwnShare() <-chan struct{} { return s.ownShare }

// watchOwnShare closes ownShare when that is due. It ends early once the table has the local member as a voter.
func (s *Service) watchOwnShare(ctx context.Context) {
	for task.Sleep(ctx, sharePoll) == nil {
		switch m, _ := s.cfg.Peers.Table().Member(s.cfg.Peers.Self); {
		case m.State == pdpb.MemberVoter:
			return
		case m.State == pdpb.MemberPromoting && s.hasItsShare(ctx, m.ID):
			close(s.ownShare)
			return
		}
	}
}

// hasItsShare reports whether a member's promotion waits only for places that are kept for other members' replacements.
// It is false if the scheduler does not respond.
func (s *Service) hasItsShare(ctx context.Context, id raftid.StoreID) bool {
	if s.singleGroup() || !slices.ContainsFunc(membership.Replacements(s.cfg.Peers.Table()), func(r membership.Replacement) bool { return r.New != id }) {
		return false
	}
	return slices.Contains(s.askSchedulerOnce(ctx).GetPromotedStores(), uint64(id))
}

// awaitPromotion returns once a member's replicas vote (N2).
func (s *Service) awaitPromotion(ctx context.Context, id raftid.StoreID) error {
	for {
		listed := true
		soon, cancel := context.WithTimeout(ctx, sharePoll)
		err := await(soon, func() bool {
			var m pdpb.Member
			m, listed = s.cfg.Peers.Table().Member(id)
			return !listed || m.State == pdpb.MemberVoter
		})
		cancel()
		switch {
		case !listed:
			return pdpb.RefusedNotFound
		case err == nil || ctx.Err() != nil:
			return err
		case s.hasItsShare(ctx, id):
			return nil
		}
	}
}
