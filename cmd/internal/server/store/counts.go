package store

import (
	"cmp"
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/mvcc"
	"braid/mvcc/storedcount"
	"braid/region/host"
)

const (
	// countsPoll is short beside the time in which clients can fill a bucket several times over.
	countsPoll = 250 * time.Millisecond
	// countsLogEvery spaces the progress reports of a rebuild, and the retries after an error.
	countsLogEvery = 30 * time.Second
)

// maintainCounts builds, divides and joins the buckets of the stored key counts.
func maintainCounts(ctx context.Context, cfg *Config) {
	var unreadableAt time.Time // zero if no scan has failed since the last retry
	for pause := time.Duration(0); task.Sleep(ctx, pause) == nil; {
		pause = countsPoll
		if !unreadableAt.IsZero() && time.Since(unreadableAt) >= countsLogEvery {
			unreadableAt = time.Time{}
			cfg.Engine.Counts().RetryUnreadable()
		}
		unreadable, err := scanCounts(ctx, cfg)
		if unreadable != nil && unreadableAt.IsZero() {
			unreadableAt = time.Now()
			cfg.Logger.Warn("failed to read some keys for the stored key counts; it will be retried", zap.Error(unreadable))
		}
		switch {
		case errors.Is(err, storedcount.ErrMiscounted):
			cfg.Logger.Error("found a wrong stored key count; rebuilding all of them", zap.Error(err))
		case err != nil && ctx.Err() == nil:
			cfg.Logger.Warn("failed to maintain the stored key counts; it will be retried", zap.Error(err))
			pause = countsLogEvery
		}
	}
}

// scanCounts runs the scans that are due. They are no routine work: until they are done, counts scan the same keys.
// It continues after a bucket that it cannot read, and returns the first such failure.
func scanCounts(ctx context.Context, cfg *Config) (unreadable, err error) {
	began := time.Now()
	var total int64
	pacer := cfg.Budget.Begin("key-counts")
	var spans []mvcc.Span
	var listed time.Time
	for logged := began; ; {
		// With thousands of replicas, listing their spans takes longer than a short job.
		if time.Since(listed) >= countsPoll {
			spans = host.Spans(cfg.Host.All())
			listed = time.Now()
		}
		job, err := cfg.Engine.Counts().Maintain(spans)
		if err != nil {
			return unreadable, err
		}
		if job == nil {
			if logged != began {
				cfg.Logger.Info("finished building the stored key counts", zap.Int64("scanned-keys", total), zap.Duration("took", time.Since(began)))
			}
			return unreadable, nil
		}
		scanned, err := job.Run()
		if errors.Is(err, storedcount.ErrUnreadable) {
			unreadable = cmp.Or(unreadable, err)
		} else if err != nil {
			return unreadable, err
		}
		total += scanned
		if time.Since(logged) >= countsLogEvery {
			logged = time.Now()
			cfg.Logger.Info("building the stored key counts", zap.Int64("scanned-keys", total), zap.Int64("live-keys", cfg.Engine.LiveKeys()))
		}
		if err := pacer.Pause(ctx); err != nil {
			return unreadable, err
		}
	}
}
