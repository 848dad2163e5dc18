package store

import (
	"context"
	"time"

	"braid/region/host"
)

const (
	discardRetry = 20 * time.Millisecond
	// reclaimDelay lets replicas that leave together share one rewrite of the engine's files.
	reclaimDelay = time.Second
)

// discardLoop drops the data of removed replicas and resets the timer for reclaiming its disk space.
func (s *Store) discardLoop(ctx context.Context, reclaim *time.Timer) {
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wakeups[host.TaskDiscard]:
		case <-again:
		}
		// A removed member is about to exit, and the files that a drop creates would keep kubeadm reset from
		// emptying its directory.
		if s.cfg.Peers.Table().IsRemoved(s.cfg.Peers.Self) {
			return
		}
		if s.cfg.Host.Discarding() {
			if err := s.cfg.Engine.PrepareFlush(); err != nil {
				s.cfg.Fail(err)
				return
			}
		}
		dropped, err := s.cfg.Host.Discard()
		if err != nil {
			s.cfg.Fail(err)
			return
		}
		if dropped {
			reclaim.Reset(reclaimDelay)
		}
		if s.cfg.Host.Busy() {
			again = time.After(discardRetry)
		}
	}
}
