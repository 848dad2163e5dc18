package store

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/region/host"
)

const (
	// migrationRateMax, in bytes per second, leaves the disk to the WAL on a machine with CPU to spare.
	migrationRateMax  = 32 << 20
	migrationLogEvery = 30 * time.Second
)

// migrator takes the engine to the format of cluster version 4.
type migrator struct {
	cfg  *Config
	wake chan struct{} // the member table may have changed
}

func (m *migrator) run(ctx context.Context) {
	if m.upgrade(ctx) == nil {
		m.migrate(ctx)
	}
}

// upgrade waits until no member can be rolled back (V1), and switches new writes to the new format.
func (m *migrator) upgrade(ctx context.Context) error {
	for !m.cfg.Engine.Upgraded() {
		var retry <-chan time.Time
		if m.cfg.Oracle.Level() >= pdpb.LevelMetadata {
			err := m.cfg.Engine.Upgrade()
			if err == nil {
				break
			}
			m.cfg.Logger.Warn("failed to upgrade the engine format; it will be retried", zap.Error(err))
			retry = time.After(migrationLogEvery)
		}
		select {
		case <-m.wake:
		case <-retry:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// migrate rewrites the old records, with the share of the CPU that MVCC GC begins with.
func (m *migrator) migrate(ctx context.Context) {
	e, log := m.cfg.Engine, m.cfg.Logger
	began := time.Now()
	var total int64
	for logged := began; e.Migrated() < 1; {
		stepBegan := time.Now()
		rewritten, err := e.Migrate()
		total += rewritten
		pause := max(host.GCPace{CPUs: m.cfg.CPUs}.Pause(time.Since(stepBegan), 0, false), time.Duration(rewritten)*time.Second/migrationRateMax)
		switch {
		case errors.Is(err, engine.ErrBusy), errors.Is(err, engine.ErrNoRoom):
			pause = m.cfg.CollectEvery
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
