package recovery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
)

// ForceNewCluster recovers from dir alone, for --force-new-cluster. It does nothing at a first start, on a sole
// member, or if the flag is left from the previous start. The caller holds the directory's lock and has called Resume.
// check may forbid the recovery.
func ForceNewCluster(ctx context.Context, dir string, check func(context.Context, *datadir.Identity) error, log *zap.Logger) (err error) {
	id, err := datadir.ReadIdentity(dir)
	if err != nil || id == nil {
		return err
	}
	if id.Forced { // another recovery would drop the members that were added since, and their writes
		log.Warn(`ignoring --force-new-cluster, which the previous start had too; remove it, and use "braid recover" to recover again`)
		return nil
	}
	if err := check(ctx, id); err != nil {
		return err
	}
	r, err := Prepare(ctx, Options{Dir: dir, Progress: Throttle(func(stage string, done, total int64) {
		log.Info("recovery in progress", zap.String("stage", stage), zap.Int64("done", done), zap.Int64("total", total))
	})})
	var incomplete *IncompleteError
	switch {
	case errors.Is(err, ErrSoleMember):
		log.Warn("--force-new-cluster has no effect on a sole member; remove the flag")
		return nil
	case errors.As(err, &incomplete), errors.Is(err, ErrNoMetadata):
		return fmt.Errorf("--force-new-cluster: nothing was changed, use \"braid recover\": %w", err)
	case err != nil:
		return fmt.Errorf("--force-new-cluster: %w", err)
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	p := &r.Plan
	log.Warn("forcing a new cluster of one member", zap.Int64("revision", int64(p.Revision)), zap.Int64("keys", p.Keys),
		zap.Int64("leases", p.Leases), zap.Int("removed-members", len(p.Removed)), zap.Strings("losses", p.Losses()))
	backup, err := r.Commit(ctx)
	if err != nil {
		return fmt.Errorf("--force-new-cluster: %w", err)
	}
	log.Warn("forced a new cluster; remove --force-new-cluster, and delete the old files after checking the data",
		zap.String("old-files", backup))
	return nil
}

// Throttle passes on the first report of each stage, and then one every two seconds.
func Throttle(report Progress) Progress {
	var current string
	var last time.Time
	return func(stage string, done, total int64) {
		if stage != current || time.Since(last) >= 2*time.Second {
			current, last = stage, time.Now()
			report(stage, done, total)
		}
	}
}
