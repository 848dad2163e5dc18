package auth

import (
	"context"
	"errors"

	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"go.uber.org/zap"
)

// CheckRootPassword returns nil if authentication is off, or the password is that of a user with the root role.
// Unlike Authenticate it needs no quorum and issues no token. A partitioned node may not know of the latest change.
func (s *Store) CheckRootPassword(ctx context.Context, user, password string) error {
	v := s.current()
	var rev uint64
	var err error
	if refusal := s.diagnostics.run(ctx, func() { rev, err = v.CheckPassword(user, password) }); refusal != nil {
		return refusal
	}
	if errors.Is(err, etcdauth.ErrAuthNotEnabled) {
		return nil
	}
	if err != nil {
		s.cfg.Logger.Warn("invalid authentication was requested", zap.String("user", user), zap.String("remote", ClientAddress(ctx)), zap.Error(err))
		return etcdauth.ErrAuthFailed
	}
	return v.IsAdminPermitted(&etcdauth.AuthInfo{Username: user, Revision: rev})
}
