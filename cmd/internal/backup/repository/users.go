package repository

import (
	"context"
	"errors"
	"iter"
	"time"

	"braid/gateway/auth"
	"braid/pd/pdpb"
)

// UsersCheck says how far a log's users are known to have been the source's (J12).
type UsersCheck struct {
	// Confirmed is the last entry that was seen before the source still reported them. Release 0.3 leaves it zero.
	Confirmed Position `json:"confirmed"`
	// Outdated says that the source has since reported others, or denied the backup. Denied says the latter.
	Outdated bool `json:"outdated,omitempty"`
	Denied   bool `json:"denied,omitempty"`
}

// uncheckedWindow is how long release 0.3, which recorded no checks, could need to poll and download a change of users.
const uncheckedWindow = 2 * time.Minute

// CheckedTip returns the tip from which to continue a log. If release 0.3 wrote it, its last minutes are unconfirmed.
func (l *Log) CheckedTip() Tip {
	tip := l.Tip
	if tip.Users.Confirmed == 0 {
		tip.Users.Confirmed = l.Start
		for _, p := range l.Parts {
			if p.Latest >= l.Through().Add(-uncheckedWindow).UnixNano() {
				break
			}
			tip.Users.Confirmed = p.Last
		}
	}
	return tip
}

// Certainty says what is known of the users at a point.
type Certainty int

const (
	// UsersKnown were the source's at the point.
	UsersKnown Certainty = iota
	// UsersUnconfirmed are the last that were read before the point. Nothing shows whether they had changed by then.
	UsersUnconfirmed
	// UsersNext are the first that were read after the point, because they changed at about that time.
	UsersNext
	// UsersMissing are the last that were read before the point. They may have changed by then, and none follow.
	UsersMissing
)

// Users are the users and roles for a point.
type Users struct {
	Settings []pdpb.Setting
	Certainty
	// Denied says that the source denied the backup while they were unknown.
	Denied bool
}

// Users decides on the users of a point (J12), given the last that its full backup and its changes have.
func (r *Reader) Users(ctx context.Context, p Point, last []pdpb.Setting) (Users, error) {
	l, u := r.log(p.log), Users{Settings: last}
	next, found, err := r.nextFullUsers(ctx, p)
	if err != nil {
		return u, err
	}
	// A state never returns, so the same one later proves that it held in between.
	proven := func() bool { return found && auth.StateOf(next) == auth.StateOf(u.Settings) }
	if proven() {
		return u, nil
	}
	tip, current := l.Tip.Users, p.Time
	if l.Tip.Auth != auth.StateOf(last) {
		for c, err := range r.usersAfter(ctx, p) {
			if errors.Is(err, ErrDamaged) { // it hides when they changed
				tip = UsersCheck{Confirmed: p.Position - 1, Outdated: true, Denied: tip.Denied}
				break
			} else if err != nil {
				return u, err
			}
			switch current = c.current; {
			case c.before.Confirmed >= p.Position:
				return u, nil
			case c.before.Confirmed == 0 && c.time.Sub(current) > uncheckedWindow:
				u.Certainty = max(u.Certainty, UsersUnconfirmed)
				return u, nil
			}
			u = Users{c.users, UsersNext, u.Denied || c.before.Denied}
			if c.before.Confirmed == 0 || proven() { // of release 0.3, the first later users must do
				return u, nil
			}
			if auth.StateOf(c.users) == l.Tip.Auth {
				break
			}
		}
	}
	recent := tip.Confirmed > 0 || tip.Outdated || l.Through().Sub(current) <= uncheckedWindow
	switch {
	case tip.Confirmed >= p.Position || proven():
	case recent && found:
		u = Users{next, UsersNext, u.Denied || tip.Denied}
	case tip.Outdated || recent && r.changedInHole(l):
		u.Certainty, u.Denied = UsersMissing, u.Denied || tip.Denied
	default:
		u.Certainty = max(u.Certainty, UsersUnconfirmed)
	}
	return u, nil
}

// changedInHole reports whether a later log of the timeline has other users.
func (r *Reader) changedInHole(l *Log) bool {
	for _, later := range r.Logs {
		if later.Timeline == l.Timeline && later.Start > l.Start && later.Tip.Auth != l.Tip.Auth {
			return true
		}
	}
	return false
}

// nextFullUsers returns the users of the timeline's first intact full backup that began after a point.
func (r *Reader) nextFullUsers(ctx context.Context, p Point) (users []pdpb.Setting, found bool, err error) {
	for _, l := range r.Logs {
		for _, f := range l.Fulls {
			if l.Timeline != p.Timeline || f.Began < p.Position {
				continue
			}
			b, err := r.OpenFull(ctx, f)
			if err == nil {
				users, err = b.ReadAuth(ctx)
			}
			if err == nil || ctx.Err() != nil { // a restore must not depend on a full backup that it does not start from
				return users, true, ctx.Err()
			}
		}
	}
	return nil, false, nil
}

// usersChange is an entry of KindUsers after a point.
type usersChange struct {
	users []pdpb.Setting
	// before is the check of the users that it replaces.
	before UsersCheck
	// time is that of the entry, and current when the backup had caught up with the point.
	time, current time.Time
}

func (r *Reader) usersAfter(ctx context.Context, p Point) iter.Seq2[usersChange, error] {
	return func(yield func(usersChange, error) bool) {
		c, open := usersChange{current: p.Time}, false
		for rec, err := range r.After(ctx, p) {
			if open && (err != nil || rec.Kind.beginsEntry()) {
				if open = false; !yield(c, nil) {
					return
				}
			}
			if err != nil {
				yield(c, err)
				return
			}
			if rec.After < p.Time.UnixNano() {
				c.current = time.Unix(0, rec.Time)
			}
			switch rec.Kind {
			case KindUsers:
				c.users, c.before, c.time, open = rec.Users, UsersCheck{}, time.Unix(0, rec.Time), true
			case kindUsersCheck:
				c.before = rec.check
			}
		}
		if open {
			yield(c, nil)
		}
	}
}

// After yields the records that follow a point in its log.
func (r *Reader) After(ctx context.Context, p Point) iter.Seq2[*Record, error] {
	return func(yield func(*Record, error) bool) {
		for rec, err := range r.scan(ctx, p.log, r.log(p.log).Tip.Position, func(s Span) bool { return s.Last > p.Position }) {
			if (err != nil || rec.Position > p.Position) && !yield(rec, err) {
				return
			}
		}
	}
}
