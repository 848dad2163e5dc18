package locks

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// The pause between the attempts of a cleanup doubles from a tenth of the default heartbeat interval to the default
// election timeout.
const (
	cleanupPauseMin = 10 * time.Millisecond
	cleanupPauseMax = time.Second
)

// cleanUp deletes a key that a failed call has created, unless it was written since (L11). It returns after the first
// attempt, and repeats a failed one in the background until the service stops (L12). Each cleanup follows a committed
// write, so they cannot pile up without a quorum.
func (s *Service) cleanUp(ctx context.Context, key string, createRevision int64) {
	ctx, cancel := until(context.WithoutCancel(ctx), s.stopped)
	attempt := func() error {
		unwritten := clientv3.Compare(clientv3.ModRevision(key), "=", createRevision)
		_, err := s.cfg.KV.Txn(ctx).If(unwritten).Then(clientv3.OpDelete(key)).Commit()
		return err
	}
	err := attempt()
	if err == nil {
		cancel()
		return
	}
	s.running.Go(func() {
		defer cancel()
		for pause := cleanupPauseMin; err != nil; pause = min(2*pause, cleanupPauseMax) {
			select {
			case <-time.After(pause):
				err = attempt()
			case <-ctx.Done():
				s.cfg.Logger.Warn("failed to delete the key of an ended Lock or Campaign call; it stays until its lease ends",
					zap.String("key", fmt.Sprintf("%.256q", key)), zap.Error(err))
				return
			}
		}
	})
}
