package auth

import (
	"context"
	"strings"

	etcdauth "go.etcd.io/etcd/server/v3/auth"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// follow makes a view of each change as it arrives, so that idle streams learn of it too.
func (s *Store) follow(ctx context.Context) {
	for {
		changed := s.cfg.Settings.Changed()
		s.current()
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// Latest returns the view of what the node knows.
func (s *Store) Latest() *View { return s.current() }

// Fence identifies the settings that the view has.
func (v *View) Fence() pdpb.Fence { return v.fence }

// Replaced returns a channel that is closed once there is a newer view.
func (v *View) Replaced() <-chan struct{} { return v.replaced }

// Covering returns a view that has every change which was ordered before a revision, or nil if that needs AwaitCovering.
func (s *Store) Covering(rev mvcc.Revision) *View {
	if int64(rev) <= s.covered.Load() {
		return s.view.Load()
	}
	mark, v := s.cfg.Settings.Mark(), s.current()
	switch {
	case v.fence < mark.Fence:
		return nil
	case mark.Rev >= rev:
		s.covered.Store(int64(mark.Rev)) // a concurrent call may lower it, which is safe
		return v
	case v.on || len(v.usersSince) > 0:
		return nil
	}
	// Authentication cannot be enabled without a user. Clusters that have none are spared a round trip to PD for the
	// events of remote regions.
	return v
}

// AwaitCovering waits for the view that Covering lacks. It needs no quorum, only contact with a replica of PD.
func (s *Store) AwaitCovering(ctx context.Context, rev mvcc.Revision) (*View, error) {
	err := s.cfg.Settings.WaitRevision(ctx, rev)
	if err != nil {
		return nil, err
	}
	return s.at(ctx, s.cfg.Settings.Mark().Fence)
}

// User is an authenticated user. Unlike a token, it lasts until the user is deleted. A later user of the same name is
// another one. The zero value is nobody.
type User struct {
	name  string
	since pdpb.Fence
}

// User returns the sender of a request that was checked against v.
func (v *View) User(info *etcdauth.AuthInfo) User {
	if info.Revision < v.Revision() {
		return User{} // an outdated JWT, which may be that of a deleted user
	}
	return User{info.Username, v.usersSince[info.Username]}
}

// Has reports whether a user exists.
func (v *View) Has(u User) bool {
	since, exists := v.usersSince[u.name]
	return exists && since == u.since
}

// MayRead reports whether a user may read a range.
func (v *View) MayRead(u User, key, end []byte) bool {
	return !v.on || v.Has(u) && v.IsRangePermitted(&etcdauth.AuthInfo{Username: u.name, Revision: v.Revision()}, key, end) == nil
}

// usersSince computes that field of a new view. old may be nil.
func usersSince(v, old *View) map[string]pdpb.Fence {
	since := map[string]pdpb.Fence{}
	for name := range v.records.values {
		if user, ok := strings.CutPrefix(name, userPrefix); ok {
			since[user] = v.fence
		}
	}
	if old != nil {
		for user, fence := range old.usersSince {
			if _, kept := since[user]; kept {
				since[user] = fence
			}
		}
	}
	return since
}
