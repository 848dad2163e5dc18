package store

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/mvcc/engine"
)

const migrationLogEvery = 30 * time.Second

// migrate rewrites the records that the engine still has in format 2, within the background budget.
func migrate(ctx context.Context, cfg *Config) {
	e, log := cfg.Engine, cfg.Logger
	began := time.Now()
	var total int64
	job := cfg.Budget.Begin("migration")
	for logged := began; e.Migrated() < 1; {
		rewritten, err := e.Migrate()
		total += rewritten
		var pause time.Duration
		switch {
		case errors.Is(err, engine.ErrBusy), errors.Is(err, engine.ErrNoRoom):
			pause = cfg.CollectEvery
		case err != nil:
			log.Warn("engine format migration failed; it will be retried", zap.Error(err))
			pause = migrationLogEvery
		}
		if time.Since(logged) >= migrationLogEvery {
			logged = time.Now()
			log.Info("migrating the engine format", zap.Int("percent", int(100*e.Migrated())), zap.Int64("rewritten-bytes", total), zap.NamedError("paused", err))
		}
		if job.Pause(ctx) != nil || task.Sleep(ctx, pause) != nil {
			return
		}
	}
	if total > 0 {
		log.Info("finished migrating the engine format", zap.Int64("rewritten-bytes", total), zap.Duration("took", time.Since(began)))
	}
}
