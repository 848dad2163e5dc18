package continuous

import (
	"context"
	"time"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/task"
	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// usersPoll is what the source said about its users (J12).
type usersPoll struct {
	// began and position are the time and the log's end before the request.
	began    time.Time
	position repository.Position
	// outdated says that the log lacks them. Otherwise they are the log's, or those that were downloaded.
	outdated, denied, downloaded bool
	users                        []pdpb.Setting
	// through is a revision by which the downloaded users were in force.
	through mvcc.Revision
}

// pollUsers runs beside the recorder, of which it uses only position and the inbox's channel.
func (r *recorder) pollUsers(ctx context.Context, recorded auth.State) {
	failures := 0
	poll(ctx, r.service, "users", r.users.results, func() (*usersPoll, error) {
		u := usersPoll{began: time.Now(), position: repository.Position(r.position.Load())}
		state, err := r.Source.AuthState(ctx)
		if err == nil && state == recorded {
			return &u, nil
		}
		if err == nil || changes.Denied(err) { // before a download, which may be slow or fail
			select {
			case r.users.results <- usersPoll{began: u.began, outdated: true, denied: err != nil}:
			case <-ctx.Done():
			}
		}
		if err == nil {
			err = task.Sleep(ctx, changes.DownloadPause(failures))
		}
		if err != nil {
			return nil, err
		}
		u.position, u.downloaded = repository.Position(r.position.Load()), true
		err = r.withScratch(func(o changes.Scratch) (err error) {
			u.users, err = r.Source.Users(ctx, o)
			return err
		})
		if err == nil {
			u.through, err = r.Source.Head(ctx)
		}
		if failures++; err == nil {
			recorded, failures = auth.StateOf(u.users), 0
		}
		return &u, err
	})
}

// addUsers records a poll. Downloaded users wait until the stream is known to continue the log, and has reached them.
func (r *recorder) addUsers(continues bool) {
	_, end := r.builder.End()
	switch u := r.users.take(func(u *usersPoll) bool { return !u.downloaded || continues && u.through <= end }); {
	case u == nil:
	case u.outdated:
		r.doubtUsers(u.began, u.denied)
	default:
		if u.downloaded {
			r.builder.Users(r.stamp(time.Now()), u.users)
			if r.revised <= u.position { // they were read at the log's last revision
				u.position, _ = r.builder.End()
			}
		}
		if !u.began.Before(r.doubted) {
			r.doubtDue = false
			r.builder.ConfirmUsers(u.position)
		}
	}
}

func (r *recorder) doubtUsers(at time.Time, denied bool) {
	if at.After(r.doubted) {
		r.doubted = at
	}
	if r.doubtDue = true; denied || r.revised > r.builder.Tip().Users.Confirmed {
		r.markDoubt(denied)
	}
}

// markDoubt records a doubt that is due. After a confirmed revision, it waits for the next one or for proof that there
// is none: the users may have changed much later, and a restore to that revision should keep its own.
func (r *recorder) markDoubt(denied bool) {
	if r.doubtDue {
		r.doubtDue = false
		r.builder.DoubtUsers(r.stamp(time.Now()), denied)
	}
}

// checkUsers precedes the first revisions after an interruption, which the poll could otherwise follow by a commit.
func (r *recorder) checkUsers(ctx context.Context) {
	tip := r.builder.Tip()
	if !r.interrupted || tip.Users.Outdated || r.doubtDue {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	began := time.Now()
	state, err := r.Source.AuthState(ctx)
	if r.interrupted = false; changes.Denied(err) || err == nil && state != tip.Auth { // the poll reports other errors
		r.doubtUsers(began, err != nil)
	} else if err == nil {
		r.builder.ConfirmUsers(tip.Position)
	}
}
