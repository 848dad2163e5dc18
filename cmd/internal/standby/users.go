package standby

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/rescue/changes"
	"braid/cmd/internal/standby/standbypb"
	"braid/cmd/internal/task"
	"braid/gateway/auth"
	"braid/pd/pdpb"
)

// followUsers copies the source's users and roles. While it knows that its copy may admit more than the source does,
// the standby refuses reads (H10).
func (f *follower) followUsers(ctx context.Context) error {
	for failures := 0; ; {
		v, err := f.s.store.local()
		if err != nil {
			return err
		}
		local := auth.StateOf(v.settings)
		var remote auth.State
		var failure error
		read := f.poll("read the source's users", func() error { remote, failure = f.source.AuthState(ctx); return failure })
		f.usersCurrent.Store(read && remote == local)
		switch {
		case changes.Denied(failure) || changes.Denied(f.state().Problem):
			err = f.markUsers(ctx, true)
		case !read:
		case remote == local:
			failures, err = 0, f.markUsers(ctx, false)
			f.report(copyingUsers, nil)
		case remote.Before(local):
			f.report(copyingUsers, fmt.Errorf("their revision has fallen from %d to %d", local.Revision, remote.Revision))
		default:
			var copied bool
			if copied, err = f.copyUsers(ctx, failures > 0 || remote.Enabled && !local.Enabled); copied {
				failures = 0
				continue
			}
			failures++
		}
		if err == nil {
			err = task.Sleep(ctx, usersEvery+changes.DownloadPause(failures))
		}
		if err != nil {
			return err
		}
	}
}

const copyingUsers = "copy the source's users"

func (f *follower) copyUsers(ctx context.Context, unsafe bool) (copied bool, err error) {
	if unsafe {
		if err := f.markUsers(ctx, true); err != nil {
			return false, err
		}
	}
	var users []pdpb.Setting
	began := time.Now()
	if !f.poll(copyingUsers, func() (err error) { users, err = f.source.Users(ctx, f.s.cfg.Scratch); return err }) {
		return false, nil
	}
	if err := f.mirrorUsers(ctx, users); err != nil {
		return false, err
	}
	f.s.cfg.Logger.Info("copied the source's users and roles", zap.Duration("took", time.Since(began)))
	return true, task.Sleep(ctx, usersEvery)
}

func (f *follower) markUsers(ctx context.Context, unsafe bool) error {
	v, err := f.s.store.local()
	if err == nil && v.state.UsersUnsafe != unsafe {
		_, err = f.edit(ctx, func(s *standbypb.State) { s.UsersUnsafe = unsafe })
	}
	return err
}

// mirrorUsers ignores an older state, which a deposed leader may have read.
func (f *follower) mirrorUsers(ctx context.Context, users []pdpb.Setting) error {
	_, err := f.s.store.update(ctx, func(v view) ([]pdpb.Setting, error) {
		switch {
		case !v.state.Follows():
			return nil, errStopped
		case auth.StateOf(users).Before(auth.StateOf(v.settings)):
			return nil, nil
		}
		v.state.UsersUnsafe = false
		return auth.Mirror(v.settings, users), nil
	})
	return err
}
