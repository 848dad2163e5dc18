package standby

import (
	"context"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/task"
	"braid/gateway/auth"
	"braid/pd/pdpb"
)

const copyingUsers = "copy the source's users"

// followUsers copies the source's users and roles whenever a poll has found newer ones.
func (f *follower) followUsers(ctx context.Context) error {
	failures := 0
	for pause := time.Duration(0); task.Sleep(ctx, pause) == nil; {
		v, err := f.s.store.local()
		if err != nil {
			return err
		}
		local, last := auth.StateOf(v.settings), f.s.polled.Load()
		if pause = pollEvery; !f.report("read the source's users", last.err) || !last.responded {
			continue
		}
		if !local.Before(last.users) || !f.state().Verified {
			failures = 0
			f.report(copyingUsers, nil)
			continue
		}
		var users []pdpb.Setting
		began := time.Now()
		if failures++; f.poll(copyingUsers, func() (err error) { users, err = f.source.Users(ctx, f.s.cfg.Scratch); return err }) {
			if err := f.mirrorUsers(ctx, users); err != nil {
				return err
			}
			failures = 0
			f.s.cfg.Logger.Info("copied the source's users and roles", zap.Duration("took", time.Since(began)))
		}
		pause = usersEvery + changes.DownloadPause(failures)
	}
	return ctx.Err()
}

// mirrorUsers ignores an older state, which a deposed leader may have read. It leaves UsersUnsafe to the next poll,
// because the users may have changed again during the download.
func (f *follower) mirrorUsers(ctx context.Context, users []pdpb.Setting) error {
	_, err := f.s.store.update(ctx, func(v view) ([]pdpb.Setting, error) {
		if !v.state.Follows() {
			return nil, errStopped
		}
		if v.state.SourceCluster = f.source.Cluster(); auth.StateOf(users).Before(auth.StateOf(v.settings)) {
			return nil, nil
		}
		return auth.Mirror(v.settings, users), nil
	})
	return err
}
