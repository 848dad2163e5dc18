package store

import (
	"context"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
)

// logSweeps shows the progress of large deletions, which may outlast their clients.
func logSweeps(ctx context.Context, cfg *Config) {
	for task.Sleep(ctx, progressLogEvery) == nil {
		var regions int
		var left int64
		for _, r := range cfg.Host.All() {
			if r.Applied().Sweep != nil {
				regions++
				left += r.Stats().SweepLeft
			}
		}
		if left > 0 {
			cfg.Logger.Info("large deletion in progress", zap.Int("regions", regions), zap.Int64("remaining-keys", left))
		}
	}
}
