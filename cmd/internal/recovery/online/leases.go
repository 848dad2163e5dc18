package online

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/mvcc"
	"braid/pd/pdpb"
)

const (
	// repairInterval is how often a node looks whether it has to repair leases.
	repairInterval = time.Second
	// repairLogInterval is the time between two messages about a repair's progress or failure.
	repairLogInterval = 10 * time.Second
	// finishTimeout bounds the command that records the end of a repair.
	finishTimeout = 5 * time.Second
)

var errNotLeading = errors.New("this member no longer leads the placement group")

// Run repairs the leases after a recovery that lost writes, while this node leads PD (U9). The member table says that
// a repair is due, so a new leader starts it again.
func (s *Service) Run(ctx context.Context) {
	var logged time.Time
	var at repairCursor
	for task.Sleep(ctx, repairInterval) == nil {
		rev := s.cfg.Peers.Table().LeaseRepair
		if rev == 0 || !s.leading() {
			continue
		}
		if at.rev != rev {
			at = repairCursor{rev: rev}
		}
		if err := s.repairLeases(ctx, &at); err != nil && ctx.Err() == nil && time.Since(logged) >= repairLogInterval {
			logged = time.Now()
			s.cfg.Logger.Warn("failed to repair leases after a recovery; retrying", zap.Error(err))
		}
	}
}

// repairCursor is how far this node has come with the repair after the recovery at rev.
type repairCursor struct {
	rev mvcc.Revision
	key []byte
}

func (s *Service) leading() bool {
	leader, _ := s.cfg.Oracle.Leader()
	return leader == s.cfg.Peers.Self
}

func (s *Service) repairLeases(ctx context.Context, at *repairCursor) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	err := s.retireLeases(ctx, at.rev)
	if err != nil {
		return err
	}
	logged := time.Now()
	done, err := s.cfg.Router.RepairLeases(ctx, at.key, func(key []byte) {
		if at.key = key; !s.leading() {
			cancel(errNotLeading)
		} else if time.Since(logged) >= repairLogInterval {
			logged = time.Now()
			s.cfg.Logger.Info("repairing leases after a recovery", zap.String("next-key", mvcc.QuoteKey(key)))
		}
	})
	if err != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	ctx, stop := context.WithTimeout(ctx, finishTimeout)
	defer stop()
	if _, err := s.propose(ctx, &pdpb.Command{Kind: pdpb.FinishLeaseRepair, Revision: at.rev}); err != nil {
		return err
	}
	s.cfg.Logger.Info("repaired leases after a recovery", zap.Int64("revoked", done.Revoked), zap.Int64("registered", done.Registered))
	return nil
}
