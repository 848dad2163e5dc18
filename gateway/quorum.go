package gateway

import (
	"context"
	"errors"
	"sync"
	"time"
)

var errNoQuorum = errors.New("gateway: the placement group has no quorum")

// whileQuorum runs do for as long as it takes, unless the placement group loses its quorum: then it cancels do and
// returns errNoQuorum. That do is slow says nothing about the quorum.
func (s *Server) whileQuorum(ctx context.Context, do func(context.Context) error) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wg.Go(func() {
		// Several in a row, so that an election does not count.
		for missed := 0; missed < leaderlessMax && ctx.Err() == nil; {
			if missed++; s.sampleQuorum(ctx, s.cfg.ElectionTimeout) {
				missed = 0
			}
		}
		cancel(errNoQuorum)
	})
	err := do(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errNoQuorum) {
		return errNoQuorum
	}
	return err
}

// sampleQuorum takes one period, and reports whether the placement group had a leader or confirmed a read.
func (s *Server) sampleQuorum(ctx context.Context, period time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, period)
	defer cancel()
	seen := s.cfg.Cluster.Leader() != 0
	if !seen {
		_, err := s.cfg.Auth.ConfirmedFence(ctx)
		seen = err == nil
	}
	<-ctx.Done()
	return seen || s.cfg.Cluster.Leader() != 0
}
