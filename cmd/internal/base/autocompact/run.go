package autocompact

import (
	"context"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
)

// compactionTimeout bounds one compaction. The next sample repeats one that failed.
const compactionTimeout = 10 * time.Second

// Runner is the shell around a Core.
type Runner struct {
	Policy Policy
	// Sample returns the newest revision, and whether this node leads PD. The other nodes only remember revisions, so
	// that they can continue when leadership moves.
	Sample func() (revision int64, leading bool)
	// Compact succeeds if the revision is compacted already.
	Compact func(ctx context.Context, revision int64) error
	Logger  *zap.Logger
}

// Run compacts until ctx ends.
func (r Runner) Run(ctx context.Context) {
	core, origin := New(r.Policy), time.Now()
	for wait := time.Duration(0); task.Sleep(ctx, wait) == nil; wait = core.Next() - time.Since(origin) {
		revision, leading := r.Sample()
		at := core.Tick(time.Since(origin), revision, leading)
		if at == 0 {
			continue
		}
		compacting, cancel := context.WithTimeout(ctx, compactionTimeout)
		err := r.Compact(compacting, at)
		cancel()
		if err != nil {
			r.Logger.Warn("automatic compaction failed", zap.Int64("revision", at), zap.Error(err))
			continue
		}
		core.Done(at, time.Since(origin))
		r.Logger.Info("automatic compaction", zap.Int64("revision", at), zap.String("mode", string(r.Policy.Mode)))
	}
}
