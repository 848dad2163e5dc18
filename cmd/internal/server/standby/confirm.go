package standby

import (
	"context"
	"errors"
	"time"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/standbypb"
	"braid/gateway/auth"
	"braid/mvcc"
)

// confirmEvery is the shortest time between two confirmations, each of which is an entry in etcd's log.
const confirmEvery = 20 * time.Millisecond

// usersGate holds revisions back until the source has said which users it had after them. A change of users has no
// event, so otherwise a deleted user could read a later revision until the next poll. It belongs to followKeys.
type usersGate struct {
	// held is what followKeys has taken from the stream and not imported.
	held []changes.Revision
	// confirmed is the last revision that may be imported.
	confirmed mvcc.Revision
	asked     time.Time
	// announced is the last state of the source's users for which this follower has made the members refuse clients.
	announced auth.State
}

// confirmUsers returns when the standby's users admit nobody to a revision whom the source denies it, or when every
// member will refuse its clients before it applies that revision.
func (f *follower) confirmUsers(ctx context.Context, rev mvcc.Revision) error {
	g := &f.gate
	for pause := confirmEvery; g.confirmed < rev; pause = retryAfter / 4 {
		if wait := pause - time.Since(g.asked); wait > 0 && (pause > confirmEvery || !f.cuttingOver()) {
			err := task.Sleep(ctx, wait)
			if err != nil {
				return err
			}
		}
		head := max(rev, f.state().Head)
		g.asked = time.Now()
		users, err := f.source.AuthState(ctx)
		if !f.report("confirm the source's users", err) {
			continue
		}
		err = f.announce(ctx, users)
		if err != nil {
			return err
		}
		g.confirmed = head
	}
	return nil
}

// announce makes the members refuse clients if the source has other users. It commits even if they do so already, which
// voids an earlier poll that is about to end the refusal.
func (f *follower) announce(ctx context.Context, users auth.State) error {
	for users.Enabled && users != f.gate.announced {
		v, err := f.s.store.local()
		if err != nil || users == auth.StateOf(v.settings) {
			return err
		}
		if !v.state.Follows() {
			return errStopped
		}
		v.state.UsersUnsafe = true
		err = f.s.store.commit(ctx, v, nil)
		if errors.Is(err, auth.ErrOvertaken) {
			err = f.s.cfg.Settings.WaitSettings(ctx, v.fence+1)
		} else if err == nil {
			f.gate.announced = users
			f.s.cfg.Logger.Warn("standby refuses clients until it has its source's current users")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// importReceived gives a forced promotion the revisions that the source has delivered, and can no longer confirm.
func (f *follower) importReceived(ctx context.Context, stream *changes.Stream) error {
	allowed := func(s *standbypb.State) bool { return s.Phase == standbypb.Phase_FORCING && s.LastRevision == 0 }
	v, err := f.s.store.local()
	if err != nil || !allowed(v.state) || !f.s.leading() || len(f.gate.held) == 0 || f.s.cfg.Room() != nil {
		return err
	}
	w, err := newWriter(ctx, &f.s.cfg, f.s.store, allowed)
	if err != nil {
		return err
	}
	received := stream.Received()
	for list := f.gate.held; ; {
		last := list[len(list)-1].Number
		if last > w.applied() { // the import that the promotion interrupted may have been applied
			err = w.write(ctx, list, last, false)
		}
		if err != nil || last >= received {
			return err
		}
		list, err = stream.Next(ctx, importBytes)
		if err != nil {
			return err
		}
	}
}
