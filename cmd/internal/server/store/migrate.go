package store

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/mvcc/engine"
	"braid/region/host"
)

const (
	// migrationRateMax, in bytes per second, leaves the disk to the WAL on a machine with CPU to spare.
	migrationRateMax  = 32 << 20
	migrationLogEvery = 30 * time.Second
)

// migrate rewrites the records that the engine still has in format 2, with the share of the CPU that MVCC GC begins with.
func migrate(ctx context.Context, cfg *Config) {
	e, log := cfg.Engine, cfg.Logger
	began := time.Now()
	var total int64
	for logged := began; e.Migrated() < 1; {
		stepBegan := time.Now()
		rewritten, err := e.Migrate()
		total += rewritten
		pause := max(host.GCPace{CPUs: cfg.CPUs()}.Pause(time.Since(stepBegan), 0, false), time.Duration(rewritten)*time.Second/migrationRateMax)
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
		if task.Sleep(ctx, pause) != nil {
			return
		}
	}
	if total > 0 {
		log.Info("finished migrating the engine format", zap.Int64("rewritten-bytes", total), zap.Duration("took", time.Since(began)))
	}
}
