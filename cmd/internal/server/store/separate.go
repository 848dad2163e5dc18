package store

import (
	"context"
	"time"

	"go.uber.org/zap"
)

// separator moves the values of received replicas to blob files, one table at a time. The engine paces the rewrites.
type separator struct {
	cfg    *Config
	logged time.Time // the last progress, or the last time without work
}

// step rewrites a table if one needs it, and returns when to call it again.
func (s *separator) step(ctx context.Context) time.Duration {
	found, err := s.cfg.Engine.Reclaimer.Separate(ctx)
	if !found {
		s.logged = time.Now()
	} else if time.Since(s.logged) >= migrationLogEvery {
		s.logged = time.Now()
		s.cfg.Logger.Info("separating the values of received replicas", zap.Int64("remaining-bytes", s.cfg.Engine.Reclaimer.UnseparatedBytes()))
	}
	switch {
	case found:
		return 0
	case err != nil && ctx.Err() == nil:
		s.cfg.Logger.Warn("failed to separate the values of a received replica; it will be retried", zap.Error(err))
		return s.cfg.ReclaimEvery
	}
	return s.cfg.CollectEvery
}
