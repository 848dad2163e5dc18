package remote

import (
	"context"
	"sync"
	"time"

	"braid/internal/backoff"
	"braid/internal/raftid"
	"braid/internal/rpcid"
)

// Run calls Step until ctx ends, then waits for the calls it started.
func (s *Service) Run(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	s.Server.offload = calls.Go
	send := func(to raftid.StoreID, payload []byte, done func([]byte, error)) func() {
		ctx, cancel := context.WithCancel(ctx)
		calls.Go(func() {
			defer cancel()
			done(s.cfg.Network.Call(ctx, to, rpcid.WatchPoll, payload, pollIdle+s.timeouts.of(to, pollSlack), s.timeouts.grace()))
		})
		return cancel
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			s.Server.polls.close()
			return
		case <-s.wake:
		case <-timer.C:
		}
		now := s.cfg.Clock.Now()
		timer.Reset(s.Step(now, send) - now)
	}
}

type systemClock struct{ origin time.Time }

func newSystemClock() systemClock { return systemClock{time.Now()} }

func (c systemClock) Now() time.Duration { return time.Since(c.origin) }

func (systemClock) Sleep(ctx context.Context, d time.Duration) error {
	return backoff.Sleep(ctx, d)
}
