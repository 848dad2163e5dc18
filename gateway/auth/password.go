package auth

import (
	"cmp"
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"go.uber.org/zap"

	"braid/mvcc"
)

// confirmTimeoutDefault is etcd's request timeout at the default election timeout.
const confirmTimeoutDefault = 7 * time.Second

// Authenticate returns a token for a user with a password, and the revision of the store. It waits behind other logins
// for as long as ctx lasts.
func (s *Store) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (token string, rev mvcc.Revision, err error) {
	for {
		v, rev, err := s.confirmLogin(ctx)
		if err != nil {
			return "", 0, err
		}
		if err := s.checkPassword(ctx, s.logins, v, r.Name, r.Password); err != nil {
			return "", 0, err
		}
		prefix, err := v.GenTokenPrefix()
		if err != nil {
			return "", 0, err
		}
		token, ok, err := s.assign(v, prefix, tokenNumber, r.Name)
		if err != nil {
			return "", 0, err
		}
		if ok {
			s.announce(ctx, token, v.fence)
			return token, rev, nil
		}
		// The password may have changed since it was checked.
	}
}

// confirmLogin is newest within Config.ConfirmTimeout.
func (s *Store) confirmLogin(client context.Context) (*View, mvcc.Revision, error) {
	ctx, cancel := context.WithTimeout(client, cmp.Or(s.cfg.ConfirmTimeout, confirmTimeoutDefault))
	defer cancel()
	v, rev, err := s.newest(ctx)
	if err != nil && ctx.Err() != nil && client.Err() == nil {
		return nil, 0, rpctypes.ErrGRPCTimeout
	}
	return v, rev, err
}

// CheckRolePassword returns nil if authentication is off, or the password is that of a user whom Permits accepts.
// Unlike Authenticate it needs no quorum and issues no token. A partitioned node may not know of the latest change.
func (s *Store) CheckRolePassword(ctx context.Context, user, password string, roles Roles) error {
	v := s.current()
	err := s.checkPassword(ctx, s.diagnostics, v, user, password)
	switch {
	case errors.Is(err, etcdauth.ErrAuthNotEnabled):
		return nil
	case errors.Is(err, etcdauth.ErrNoPasswordUser):
		return etcdauth.ErrAuthFailed
	case err != nil:
		return err
	}
	return v.Permits(&etcdauth.AuthInfo{Username: user, Revision: v.Revision()}, roles)
}

// checkPassword is etcd's check, in its turn in a queue.
func (s *Store) checkPassword(ctx context.Context, queue *hashing, v *View, name, password string) error {
	if !v.on {
		return etcdauth.ErrAuthNotEnabled
	}
	check := func() error {
		_, err := v.CheckPassword(name, password)
		if err != nil {
			s.cfg.Logger.Warn("invalid authentication was requested", zap.String("user", name), zap.String("remote", ClientAddress(ctx)), zap.Error(err))
		}
		return err
	}
	user := v.records.GetUser(name)
	if user == nil || user.GetOptions().GetNoPassword() {
		return check() // it fails without a hash
	}
	return queue.run(ctx, attempt{user: name, password: password, stored: user.Password}, check)
}
